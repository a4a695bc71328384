"""TwoStepBatch allocation of rollouts as a Problem: parameters, and glue for the other modules of this folder."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any

import numpy as np

from allocenv.core import (
    BoolArray,
    FeatureNames,
    FloatArray,
    IntArray,
    Observation,
    Outcome,
    Problem,
    Sizes,
    resource_state,
)
from allocenv.problems.budget import model, observation, render
from allocenv.problems.budget.instance_sets import Instance, draw_instance, instance_set
from allocenv.problems.budget.model import Form, State
from allocenv.problems.budget.simulator import REAL_RUN

LIMITS = {
    "prompts": (2, 100_000),
    "batch": (1, 10_000),
    "group": (1, 1000),
    "updates": (1, 100_000),
    "pools": (1, 1000),
    "warm": (1, 100_000),
}
MOST_LEVEL = 1000


@dataclass(frozen=True)
class Budget(Problem[State, Instance]):
    """TwoStepBatch allocation of rollouts to the prompts of a training step, with outcomes seen in between.

    The learner is simulated (`learner.py`), fitted to a real GRPO run.

    Action: (prompt of the batch, pool * levels + level): raise the prompt to that many rollouts. The last slot stops
        (placement 0): the remaining rollouts are spread evenly and the learner is updated.

    Observation: slots are the prompts of the batch, and bins are the pools of rollouts. The "posterior" is a Beta
        distribution of a prompt's success rate, given its rollouts so far. The true rates are hidden.

    Rewards: gain in the mean success rate from the update, in percentage points.

    Start: a learner at some point of its training. How directly it learns and how noisy its steps are is drawn for
        each episode and hidden.

    End: after `updates` updates (terminated: the number is part of the problem, and observed).

    Args:
        prompts: P, size of the pool that the learner trains on.
        batch: M, prompts per update.
        group: average rollouts per prompt: the budget of an update is M x group.
        updates: number per episode.
        levels: rollouts that a prompt can be raised to, ascending.
        pools: equal shares of the budget, such as workers; a prompt stays in one.
        forget: factor on the discounted counts at each visit.
        warm: an episode begins after 1 to `warm` updates with equal groups.
        instances: those that episodes start from; random if empty.

    The objective is 1 - mean success rate of the pool.

    Source: Knapsack RL (arXiv 2509.25849) for the problem; `learner.py` for the learner.
    """

    may_stop = True
    has_snapshot = True

    minimises = "1 - mean success rate"

    prompts: int = 128
    batch: int = 16
    group: int = 8
    updates: int = 16
    levels: tuple[int, ...] = (2, 4, 8, 16, 32)
    pools: int = 1
    forget: float = 0.9
    warm: int = 64
    instances: tuple[Instance, ...] = ()

    def __post_init__(self) -> None:
        for name, (low, high) in LIMITS.items():
            if not low <= getattr(self, name) <= high:
                raise ValueError(f"Expected {name} from {low} to {high}, got {getattr(self, name)}.")
        if self.batch > self.prompts:
            raise ValueError(f"Expected a batch of at most {self.prompts} prompts, got {self.batch}.")
        rising = all(a < b for a, b in zip((0, *self.levels), (*self.levels, MOST_LEVEL + 1), strict=True))
        if not self.levels or not rising:
            raise ValueError(f"Expected levels that rise, from 1 to {MOST_LEVEL}, got {self.levels}.")
        if not 0 < self.forget <= 1:
            raise ValueError(f"Expected 0 < forget <= 1, got {self.forget}.")

    @property
    def form(self) -> Form:
        return Form(self.group, self.updates, float(self.forget))

    @cached_property
    def sizes(self) -> Sizes:
        return Sizes(
            slots=self.batch + 1,
            bins=self.pools,
            variants=len(self.levels),
            slot_features=len(observation.SLOT_FEATURES),
            bin_features=len(observation.BIN_FEATURES),
            context=len(observation.CONTEXT),
            placement_features=len(observation.PLACEMENT_FEATURES),
        )

    @property
    def feature_names(self) -> FeatureNames:
        return FeatureNames(
            observation.SLOT_FEATURES, observation.BIN_FEATURES, observation.CONTEXT, observation.PLACEMENT_FEATURES
        )

    @property
    def noop_action(self) -> tuple[int, int]:
        return self.batch, 0

    @cached_property
    def max_steps(self) -> int:
        """Maximum length of an episode: every action but a stop raises a prompt by a level and spends rollouts."""
        least = min(b - a for a, b in zip((0, *self.levels[:-1]), self.levels, strict=True))
        return self.updates * (min(self.batch * self.group // least, self.batch * len(self.levels)) + 1)

    def steps_left(self, state: State, b: int) -> int:
        return int(state.steps_left[b])

    def snapshot(self, instance: Instance, state: State, b: int) -> Instance:
        return instance._replace(saved=model.saved_row(state, b))

    def resample_future(self, instance: Instance, rng: np.random.Generator) -> Instance:
        """Return the same learner with the same history, but different outcomes and noise from now on."""
        state = self.allocate_state(1)
        self.reset_row(state, 0, instance)
        state.learner.random[0, 0] = rng.integers(1, 2**62) | 1
        return self.snapshot(instance, state, 0)

    def for_instances(self, instances: Sequence[Instance]) -> "Budget":
        return replace(self, instances=tuple(instances))

    def instance_set(self, name: str) -> Iterator[tuple[str, Instance]]:
        return instance_set(name, self.prompts, self.warm)

    def allocate_state(self, n: int) -> State:
        return model.empty_state(n, self.prompts, self.batch, self.pools, self.levels, self.form)

    def sample_instance(self, rng: np.random.Generator) -> Instance:
        if self.instances:
            return self.instances[int(rng.integers(len(self.instances)))]
        return draw_instance(rng, self.prompts, self.warm)

    def reset_row(self, state: State, b: int, instance: Instance) -> None:
        model.fill(REAL_RUN, self.form, state, b, instance, self.max_steps)

    def step(self, state: State, actions: IntArray, out: Outcome, lo: int, hi: int) -> None:
        model.step(REAL_RUN, self.form, state, actions, out, lo, hi)

    def observe(self, state: State, out: Observation, lo: int, hi: int) -> None:
        observation.observe(self.form, state, out, lo, hi)

    def placement_mask(self, state: State, slots: IntArray, out: BoolArray, lo: int, hi: int) -> None:
        observation.placement_mask(state, slots, out, lo, hi)

    def placement_features(self, state: State, slots: IntArray, out: FloatArray, lo: int, hi: int) -> None:
        observation.placement_features(self.form, state, slots, out, lo, hi)

    def cost(self, state: State, b: int) -> float:
        return 1.0 - float(state.learner.mean_rate[b])

    def metrics(self, state: State, b: int) -> dict[str, float]:
        t = state.totals[b].tolist()
        return {
            "objective": self.cost(state, b),
            "gain": 100.0 * float(state.learner.mean_rate[b] - state.begun[b]),
            "prompts_effective": t[model.EFFECTIVE] / max(t[model.GROUPS], 1),
            "rollouts_effective": t[model.USED] / max(t[model.ROLLOUTS], 1),
            "hard_solved": t[model.HARD_SOLVED] / max(t[model.HARD_MET], 1),
            "tokens": t[model.TOKENS],
            "most": t[model.LARGEST],
            "illegal": t[model.ILLEGAL],
        }

    def check(self, state: State, b: int) -> None:
        model.check(REAL_RUN, state, b)
        resource_state.check(state.alloc, b)

    def render_text(self, state: State, b: int) -> str:
        return render.render_text(render.view_of_row(state, b))

    def render_figure(self, state: State, b: int) -> Any:
        return render.render_figure(render.view_of_row(state, b))

"""The rollout budget environment as a `Problem`: its parameters, and the glue between the modules of this package."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import pairwise
from typing import TYPE_CHECKING

import numpy as np
from typing_extensions import Self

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
from allocenv.problems.budget.instances import sets as instance_sets
from allocenv.problems.budget.instances.sets import Instance
from allocenv.problems.budget.model import Rules, State
from allocenv.problems.budget.simulator import FITTED_PARAMS, MAX_SEED, seed_row
from allocenv.utils.errors import UserError

if TYPE_CHECKING:
    from matplotlib.figure import Figure

PARAMETER_RANGES = {
    "prompts": (2, 100_000),
    "batch": (1, 10_000),
    "group": (1, 1000),
    "updates": (1, 100_000),
    "pools": (1, 1000),
    "warm": (1, 100_000),
}
MAX_LEVEL = 1000


@dataclass(frozen=True)
class Budget(Problem[State, Instance]):
    """Allocation of rollouts to the prompts of a training step, one prompt at a time, with outcomes seen in between.

    The learner is simulated, and fitted to a real GRPO run.

    Action: (prompt of the batch, pool * levels + level) raises the prompt to that level's number of rollouts. The last
        slot, with placement 0, stops: the remaining rollouts are spread evenly and the learner is updated.

    Observation: slots are the prompts of the batch, and bins are the pools of rollouts. The "posterior" is a Beta
        distribution of a prompt's success rate, given its rollouts so far. The true rates are hidden.

    Rewards: the gain in the mean success rate from each update, in percentage points.

    Start: a learner partway through training. Its hidden traits (how well learning transfers between prompts, and how
        noisy its steps are) are sampled for each episode.

    End: terminated after `updates` updates. That number is part of the problem, and the agent observes it.

    Args:
        prompts: the size of the data set that the learner trains on, P.
        batch: the number of prompts per update, M.
        group: the mean number of rollouts per prompt, so that each update has a budget of `batch * group`.
        updates: the number of updates per episode.
        levels: the group sizes that a prompt can be raised to, in ascending order.
        pools: the number of equal shares of the budget, such as one per worker. A prompt stays in one pool.
        forget: the discount factor applied to a prompt's observed counts at each visit.
        warm: the maximum warm-up length. An episode starts after 1 to `warm` updates with equal groups.
        instances: the instances that episodes start from. If empty, each episode has a random learner.

    The objective is 1 - the mean success rate over all prompts.

    Source: Knapsack RL (arXiv 2509.25849) for the problem; see `simulator.py` for the learner.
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
        for name, (minimum, maximum) in PARAMETER_RANGES.items():
            value = getattr(self, name)
            if not minimum <= value <= maximum:
                raise UserError(f"Expected {name} from {minimum} to {maximum}, got {value}.")

        if self.batch > self.prompts:
            raise UserError(f"Expected a batch of at most {self.prompts} prompts, got {self.batch}.")
        if not self.levels or self._min_level_gap() <= 0 or self.levels[-1] > MAX_LEVEL:
            raise UserError(f"Expected ascending levels from 1 to {MAX_LEVEL}, got {self.levels}.")
        if not 0 < self.forget <= 1:
            raise UserError(f"Expected 0 < forget <= 1, got {self.forget}.")

    @property
    def rules(self) -> Rules:
        """The parameters that kernels need."""
        return Rules(self.group, self.updates, float(self.forget))

    @cached_property
    def sizes(self) -> Sizes:
        return Sizes(
            slots=self.batch + 1,
            bins=self.pools,
            variants=len(self.levels),
            slot_features=len(observation.SLOT_FEATURES),
            bin_features=len(observation.BIN_FEATURES),
            context=len(observation.CONTEXT_FEATURES),
            placement_features=len(observation.PLACEMENT_FEATURES),
        )

    @cached_property
    def max_steps(self) -> int:
        """The maximum length of an episode. Every action but a stop spends rollouts and raises a prompt by a level."""
        max_raises = min(self.batch * self.group // self._min_level_gap(), self.batch * len(self.levels))
        return self.updates * (max_raises + 1)

    def _min_level_gap(self) -> int:
        """Return the fewest rollouts that raising a prompt can cost."""
        return min(higher - lower for lower, higher in pairwise((0, *self.levels)))

    # Instances

    def sample_instance(self, rng: np.random.Generator) -> Instance:
        if self.instances:
            return self.instances[int(rng.integers(len(self.instances)))]
        return instance_sets.sample_instance(rng, self.prompts, self.warm)

    def instance_set(self, name: str) -> Iterator[tuple[str, Instance]]:
        return instance_sets.instance_set(name, self.prompts, self.warm)

    def for_instances(self, instances: Sequence[Instance]) -> Self:
        return replace(self, instances=tuple(instances))

    def snapshot(self, instance: Instance, state: State, row: int) -> Instance:
        return instance._replace(snapshot=model.copy_row(state, row))

    def resample_future(self, instance: Instance, rng: np.random.Generator) -> Instance:
        """Return the same learner with the same history, but with fresh outcomes and noise from now on."""
        state = self.allocate_state(1)
        self.reset_row(state, 0, instance)
        seed_row(state.learner, 0, int(rng.integers(1, MAX_SEED)))
        return self.snapshot(instance, state, 0)

    # Dynamics

    def allocate_state(self, n_rows: int) -> State:
        return model.allocate_state(
            self.rules, n_rows, n_prompts=self.prompts, batch_size=self.batch, n_pools=self.pools, levels=self.levels
        )

    def reset_row(self, state: State, row: int, instance: Instance) -> None:
        model.reset_row(FITTED_PARAMS, self.rules, state, row, instance, self.max_steps)

    def step(self, state: State, actions: IntArray, out: Outcome, lo: int, hi: int) -> None:
        model.step(FITTED_PARAMS, self.rules, state, actions, out, lo, hi)

    def steps_left(self, state: State, row: int) -> int:
        return int(state.steps_left[row])

    @property
    def noop_action(self) -> tuple[int, int]:
        return self.batch, 0

    def check(self, state: State, row: int) -> None:
        model.check(FITTED_PARAMS, state, row)
        resource_state.check(state.alloc, row)

    # What agents see

    @property
    def feature_names(self) -> FeatureNames:
        return observation.FEATURE_NAMES

    def observe(self, state: State, out: Observation, lo: int, hi: int) -> None:
        observation.observe(self.rules, state, out, lo, hi)

    def placement_mask(self, state: State, slots: IntArray, out: BoolArray, lo: int, hi: int) -> None:
        observation.placement_mask(state, slots, out, lo, hi)

    def placement_features(self, state: State, slots: IntArray, out: FloatArray, lo: int, hi: int) -> None:
        observation.placement_features(self.rules, state, slots, out, lo, hi)

    # Results

    def cost(self, state: State, row: int) -> float:
        return 1.0 - float(state.learner.mean_rate[row])

    def metrics(self, state: State, row: int) -> dict[str, float]:
        totals = state.totals[row].tolist()
        return {
            "objective": self.cost(state, row),
            "gain": model.PERCENTAGE_POINTS * float(state.learner.mean_rate[row] - state.initial_rate[row]),
            "prompts_effective": totals[model.EFFECTIVE_GROUPS] / max(totals[model.GROUPS], 1),
            "rollouts_effective": totals[model.EFFECTIVE_ROLLOUTS] / max(totals[model.ROLLOUTS], 1),
            "hard_solved": totals[model.HARD_SOLVED] / max(totals[model.HARD_PROMPTS], 1),
            "tokens": totals[model.TOKENS],
            "most": totals[model.LARGEST_GROUP],
            "illegal": totals[model.ILLEGAL_ACTIONS],
        }

    def render_text(self, state: State, row: int) -> str:
        return render.render_text(render.view_batch(state, row))

    def render_figure(self, state: State, row: int) -> "Figure":
        return render.render_figure(render.view_batch(state, row))

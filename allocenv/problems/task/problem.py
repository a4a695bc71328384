"""Task allocation as a `Problem`: its parameters, and the methods that connect the other modules of this folder."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any, NamedTuple

import numpy as np

from allocenv.core import (
    Array,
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
from allocenv.core.arrays import named_arrays
from allocenv.problems.task import model, observation, paper, proposals, raw_observation, render
from allocenv.problems.task.cover import Workspace, workspace
from allocenv.problems.task.instance_sets import Given, Source, find_source, instance_set, ranges_of
from allocenv.problems.task.mission import EVENTS, Mission, Rules, rules_of, shuffled
from allocenv.problems.task.paper import Paper
from allocenv.problems.task.solvers.learnt import shipped
from allocenv.problems.task.solvers.learnt.features import Scratch, empty_scratch
from allocenv.problems.task.solvers.search import task_bounds

MAX_STEPS = 1_000_000


class Episode(NamedTuple):
    """State of B missions: our model, and the published environments (empty arrays in mode `fixed`)."""

    model: model.State
    work: Workspace  # scratch arrays for cover costs; holds no state between calls
    paper: Paper
    teams: Scratch  # this and the next have empty arrays unless actions are teams
    proposals: proposals.Proposals


@dataclass(frozen=True)
class Task(Problem[Episode, Mission]):
    """Multi-entity task allocation: form teams of entities for tasks, and decide when to wait.

    Action: (t, t) sends the whole team that is proposed for task slot t. The last pair waits until the next event.

        With `action="entity"` it is (entity, task slot): the free entity joins the team that is forming for the task,
        which leaves once its abilities cover the need. The slot after the last entity stands for no entity: (no
        entity, task slot) disbands the forming team, and (no entity, last placement) waits.

    Observation: slots are the proposed teams, and bins are the task slots. Times are in tenths of the horizon, costs
        and values in units of the mission's mean task value. The "cover cost" of a task is a lower bound on the cost
        of any team from the whole fleet. `action="entity"` has other features: see `problem.feature_names`.

    Rewards: minus the regret, in units of the mission's mean task value: what a team earns less than the cheapest
        cover of its task could, and at the end all that the tasks left could have earned.

        With `action="entity"` it is value minus cost when a task is done. In the routing presets entities leave one by
        one, and the reward is minus the time until the last one is home, in units of a task's mean work and travel.

    Start: all entities are free at their start positions. The first tasks are in their slots, others arrive later.

    End: at the `horizon`, when no task is left, or after `step_limit` actions (truncation).

    Args:
        preset: rbf, material, electric, almighty, dcmrta or heteromrta; sets the rules and the default sizes.
        mode: `fixed`, or `paper` to reproduce the published environment step by step, quirks included (needs the data
            folder).
        source: `generated`, `published` (the published instance), a file of missions, or a `Source`.
        n_entities: entities in generated missions, as a number or as (low, high) to draw from; None: as in the preset.
        n_slots: tasks that can be open at once, given like `n_entities`; 0: all of them.
        n_tasks: tasks of a mission, given like `n_entities`.
        n_abilities: kinds of ability, given like `n_entities`; the observation distinguishes up to 8 well.
        arrivals: mean number of tasks that arrive per unit of time (Poisson); 0: all are there at the start.
        horizon: end of the episode; None here and for the next four: as in the preset.
        decay: factor on a task's value per unit of time, after `grace`.
        grace: time in a slot before the value starts to decay.
        period: waiting ends at the next multiple of this at the latest; 0: at events only.
        commit: `team`: complete teams leave together; `single`: entities leave one by one and wait at the task.
        action: `team`: choose among the cheapest teams of the open tasks; `entity`: form teams entity by entity, which
            is far harder to learn. None: `team`, except for the routing presets, mode `paper`, commit `single` and
            `gamma_per_time` below 1, which support only `entity`.
        observation: `derived`: ratios and cover costs, whose number fits any mission. `raw`: costs, abilities, needs
            and positions in natural units, as the agent `preassign` needs them (see `raw_observation.py`); it implies
            `action="entity"`, and needs teams that leave together.
        teacher_score: with team actions, also observe how the policy `linear_cma` scores each team. An agent can then copy
            that policy without learning anything, so its runs are labelled `teacher_score`.
        gamma_per_time: rewards earned at time t are multiplied by `gamma_per_time ** t` (semi-Markov discounting).
        step_limit: maximum number of actions in an episode.

    Source: Gong et al., "A two-stage reinforcement learning-based approach for multi-entity task allocation",
    Engineering Applications of AI, 2024; Dai et al., "Dynamic coalition formation and routing for multirobot task
    allocation via reinforcement learning", ICRA 2024.
    """

    may_stop = True
    has_snapshot = True

    preset: str = "rbf"
    mode: str = "fixed"
    source: str | Source = "generated"
    n_entities: int | tuple[int, ...] | None = None
    n_slots: int | tuple[int, ...] | None = None
    n_tasks: int | tuple[int, ...] | None = None
    n_abilities: int | tuple[int, ...] | None = None
    arrivals: float = 0.0
    horizon: float | None = None
    decay: float | None = None
    grace: float | None = None
    period: float | None = None
    commit: str | None = None
    gamma_per_time: float = 1.0
    step_limit: int = 3000
    action: str | None = None
    teacher_score: bool = False
    observation: str = "derived"

    def __post_init__(self) -> None:
        if not 1 <= self.step_limit <= MAX_STEPS:
            raise ValueError(f"Expected step_limit from 1 to {MAX_STEPS}, got {self.step_limit}.")
        if self.commit not in (None, "team", "single"):
            raise ValueError(f"Expected commit to be 'team' or 'single', got {self.commit!r}.")
        for name, low, high in (("horizon", 1e-6, 1e9), ("decay", 1e-6, 1.0), ("grace", 0.0, 1e9)):
            value = getattr(self, name)
            if value is not None and not low <= value <= high:
                raise ValueError(f"Expected {name} from {low:g} to {high:g}, got {value}.")
        if self.period is not None and not (self.period == 0 or 1e-6 <= self.period <= 1e9):
            raise ValueError(f"Expected period to be 0 or from 1e-06 to 1e+09, got {self.period}.")
        if not 1e-6 <= self.gamma_per_time <= 1:
            raise ValueError(f"Expected gamma_per_time from 1e-06 to 1, got {self.gamma_per_time}.")
        rules, _ = self.rules, self._ranges
        if self.action not in (None, "entity", "team"):
            raise ValueError(f"Expected action to be 'entity' or 'team', got {self.action!r}.")
        if self.observation not in ("derived", "raw"):
            raise ValueError(f"Expected observation to be 'derived' or 'raw', got {self.observation!r}.")
        if self.observation == "raw" and rules.single:
            raise ValueError("Expected observation 'raw' only where teams leave together, got commit 'single'.")
        against_teams = {
            "preset": rules.makespan, "commit": rules.single, "mode": self.mode == "paper",
            "gamma_per_time": rules.gamma < 1, "observation": self.observation == "raw",
        }  # fmt: skip
        if self.action is None:
            object.__setattr__(self, "action", "entity" if any(against_teams.values()) else "team")
        for name, holds in against_teams.items():
            if holds and self.sends_teams:
                raise ValueError(f"Expected action 'entity' with {name}={getattr(self, name)!r}, got action 'team'.")
        if self.teacher_score and not self.sends_teams:
            raise ValueError("Expected action 'team' with teacher_score=true, got action 'entity'.")
        if self.mode == "paper":
            changed = [n for n in ("horizon", "decay", "grace", "commit") if getattr(self, n) is not None]
            changed += [n for n in ("n_entities", "n_slots", "n_tasks", "n_abilities") if getattr(self, n) is not None]
            if changed or self.arrivals:
                names = ", ".join(changed or ["arrivals"])
                raise ValueError(f"Expected mode 'paper' without {names}: it is as published.")
            if self.source not in ("generated", "published") and isinstance(self.source, str):
                raise ValueError(f"Expected in mode 'paper' the source 'published', got {self.source!r}.")
        elif rules.single and rules.metric == 0 and rules.makespan:
            raise ValueError("Expected a metric where the makespan counts.")

    @classmethod
    def on(cls, mission: Mission, **params: Any) -> "Task":
        """Return the problem with this single mission."""
        return cls(source=Given((mission,)), **params)

    @cached_property
    def rules(self) -> Rules:
        """Rules of the preset, with the given parameters replaced."""
        given = {name: getattr(self, name) for name in ("horizon", "decay", "grace", "period")}
        changed: dict[str, Any] = {name: float(value) for name, value in given.items() if value is not None}
        rules = rules_of(self.preset, self.mode)._replace(**changed, gamma=float(self.gamma_per_time))
        return rules if self.commit is None else rules._replace(single=self.commit == "single")

    @property
    def minimises(self) -> str:
        return "makespan" if self.rules.makespan else "minus the net value earned"

    @property
    def plain(self) -> "Task":
        """The preset with the same actions and no other parameters."""
        return Task(self.preset, action=self.action)

    @property
    def sends_teams(self) -> bool:
        """Whether an action sends a whole team."""
        return self.action == "team"

    def expect_entity_actions(self) -> None:
        """Raise ValueError if actions are whole teams: for policies that form their own teams."""
        if self.sends_teams:
            raise ValueError("Expected action='entity' for a policy that forms its own teams, got action='team'.")

    @cached_property
    def _team_weights(self) -> Array:
        return shipped(self.preset)[None]

    @cached_property
    def _ranges(self) -> Any:
        names = ("entities", "slots", "tasks", "abilities")
        return ranges_of(self.preset, {name: getattr(self, f"n_{name}") for name in names})

    @cached_property
    def missions(self) -> Source:
        """Mission source for episodes."""
        if not isinstance(self.source, str):
            return self.source
        return find_source(self.preset, self.mode, self.source, self._ranges, self.arrivals)

    @cached_property
    def published(self) -> paper.Constants | None:
        """Constants of the published step function in paper mode; None for `almighty`, which a single step decides."""
        return None if self.rules.stepping == EVENTS else paper.constants(self.preset)

    @cached_property
    def shape(self) -> model.Shape:
        return self.missions.shape

    @cached_property
    def sizes(self) -> Sizes:
        return Sizes(self.noop_action[0] + 1, self.shape.slots + 1, 1, *map(len, self.feature_names))

    @property
    def feature_names(self) -> FeatureNames:
        if self.observation == "raw":
            return raw_observation.feature_names(self.shape.abilities)

        form: Any = proposals if self.sends_teams else observation
        slots = form.SLOT_FEATURES + (proposals.TEACHER_FEATURES if self.teacher_score else ())
        return FeatureNames(slots, form.BIN_FEATURES, form.CONTEXT, form.PLACEMENT_FEATURES)

    @property
    def noop_action(self) -> tuple[int, int]:
        """Action that waits."""
        return self.shape.slots if self.sends_teams else self.shape.entities, self.shape.slots

    @property
    def slots_persist(self) -> bool:
        return not self.sends_teams

    @property
    def max_steps(self) -> int:
        return self.step_limit

    def steps_left(self, state: Episode, b: int) -> int:
        return 0 if state.model.over[b] else int(state.model.steps_left[b])

    def snapshot(self, instance: Mission, state: Episode, b: int) -> Mission:
        return replace(instance, saved={name: array[b].copy() for name, array in named_arrays(state)})

    def resample_future(self, instance: Mission, rng: np.random.Generator) -> Mission:
        """Return the mission with the future tasks in the second half of its queue shuffled."""
        return shuffled(instance, rng)

    def for_instances(self, instances: Sequence[Mission]) -> "Task":
        return replace(self, source=Given(tuple(instances)))

    def instance_set(self, name: str) -> Iterator[tuple[str, Mission]]:
        return instance_set(self, name)

    def allocate_state(self, n: int) -> Episode:
        shape = self.shape
        work = workspace(n, shape.entities, shape.abilities)
        of_teams = shape if self.sends_teams else model.Shape(0, 0, 0, 0)
        teams = empty_scratch(n, of_teams), proposals.empty_proposals(n, of_teams)
        return Episode(model.empty_state(n, shape), work, paper.empty_paper(n, self.published, shape.slots), *teams)

    sampling_params = ("source", "n_entities", "n_slots", "n_tasks", "n_abilities", "arrivals")

    def sample_instance(self, rng: np.random.Generator) -> Mission:
        return self.missions.sample_instance(rng)

    def reset_row(self, state: Episode, b: int, instance: Mission) -> None:
        model.fill(state.model, self.rules, b, instance, self.step_limit)
        if self.published is not None:
            paper.begin(self.published, self.rules, state.model, state.paper, b)
        if instance.saved is not None:
            _load_row(state, b, instance.saved)
        elif self.sends_teams:
            state.teams.task[b] = -1  # the cover costs are those of an earlier episode
            state.proposals.bound[b, : instance.n_tasks] = task_bounds(replace(self, decay=1.0), instance)
            arrays = state.model, state.work, state.teams, state.proposals
            proposals.propose(self.rules, *arrays, self._team_weights, b, -1)

    def step(self, state: Episode, actions: IntArray, out: Outcome, lo: int, hi: int) -> None:
        x = self.published
        if self.sends_teams:
            arrays = state.model, state.work, state.teams, state.proposals
            proposals.step(self.rules, *arrays, self._team_weights, actions, out, lo, hi)
        elif x is None:
            model.step(self.rules, state.model, actions, out, lo, hi)
        else:
            paper.step(x, self.rules, state.model, state.paper, actions, out, lo, hi)

    def observe(self, state: Episode, out: Observation, lo: int, hi: int) -> None:
        if self.sends_teams:
            proposals.observe(self.rules, state.model, state.teams, state.proposals, out, lo, hi)
        elif self.observation == "raw":
            raw_observation.observe(self.rules, state.model, self.step_limit, out, slice(lo, hi))
        else:
            observation.observe(self.rules, state.model, state.work, out, lo, hi)

    def placement_mask(self, state: Episode, slots: IntArray, out: BoolArray, lo: int, hi: int) -> None:
        if self.sends_teams:
            proposals.placement_mask(state.proposals, slots, out, lo, hi)
        else:
            observation.placement_mask(self.rules, state.model, slots, out, lo, hi)

    def placement_features(self, state: Episode, slots: IntArray, out: FloatArray, lo: int, hi: int) -> None:
        if not self.sends_teams:
            observation.placement_features(self.rules, state.model, state.work, slots, out, lo, hi)

    def cost(self, state: Episode, b: int) -> float:
        s = state.model
        function: Any = model.objective  # plain Python: faster than a kernel for a few numbers
        return float(function.py_func(self.rules, s.net[b], s.makespan[b], s.n_done[b], s.n_tasks[b]))

    def metrics(self, state: Episode, b: int) -> dict[str, float]:
        s = state.model
        return {
            "objective": self.cost(state, b),
            "net": float(s.net[b]),
            "value": float(s.collected[b]),
            "cost": float(s.collected[b] - s.net[b]) if not self.rules.makespan else 0.0,
            "done": float(s.n_done[b]),
            "time": float(s.now[b]),
            "elapsed": float(s.elapsed[b]),
            "impossible": float(render.n_impossible(s, b)),
            "illegal": float(s.n_illegal[b]),
        }

    def explain_illegal(self, instance: Mission, state: Episode, b: int, slot: int, placement: int) -> str:
        """Return a description of an illegal action, and why it is illegal."""
        s, (wait, none) = state.model, self.noop_action
        if self.sends_teams:
            return f"the team of task slot {slot} to task slot {placement}: no such team is proposed"
        if slot == wait:
            return f"give up the team of task slot {placement}: none is forming there"
        action = f"entity {slot} to task slot {placement}"
        if slot >= instance.n_entities or s.alloc.bin_of[b, slot] != resource_state.UNPLACED or s.blocked[b, slot]:
            return f"{action}: the entity is not free"
        if placement == none or s.phase[b, placement] != model.OPEN:
            return f"{action}: no task is open there"
        return f"{action}: it brings nothing that the task still lacks"

    def check(self, state: Episode, b: int) -> None:
        resource_state.check_links(state.model.alloc, b)
        model.check(self.rules, state.model, state.work, b)

    def render_text(self, state: Episode, b: int) -> str:
        return render.render_text(self.rules, state.model, b)

    def render_figure(self, state: Episode, b: int) -> Any:
        return render.render_figure(self.rules, state.model, b)


def _load_row(state: Episode, b: int, saved: Mapping[str, Array]) -> None:
    """Write saved arrays into row b; where sizes differ, copy the part that both have."""
    for name, array in named_arrays(state):
        value = saved[name]
        both = tuple(slice(min(sizes)) for sizes in zip(array.shape[1:], value.shape, strict=True))
        row: Any = array[b : b + 1]
        row[(0, *both)] = value[both]

"""What a user's own rules see of a day, and how they bind its teams. See `core/rules/`."""

from collections.abc import Mapping
from typing import Annotated, Any, ClassVar, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.rules.support import EpisodeData, RuleSupport
from allocenv.problems.task.instance import TaskInstance
from allocenv.problems.task.proposals import propose_without
from allocenv.problems.task.state import CLOSED, EMPTY, NEVER, NO_TASK, OPEN, State, row_params


class DayFacts(NamedTuple):
    """A day with M entities, K abilities, room for T tasks at a time, and D tasks that are done."""

    entity_names: Annotated[Array, "[M] the names of the entities, as in your file"]
    entity_xy: Annotated[Array, "[M, 2] where each entity is, or from where it has left for its task"]
    entity_cost: Annotated[Array, "[M] what it costs to serve a task, without transport"]
    ability: Annotated[IntArray, "[M, K] its abilities"]
    task_of: Annotated[IntArray, "[M] which of the T tasks it serves, or -1"]
    last_task: Annotated[LongArray, "[M] the number of the last task for which it has left, or -1"]
    free_since: Annotated[Array, "[M] when it last finished a task, or 0"]
    task_names: Annotated[Array, "[T] the names of the present tasks, as in your file; empty where there is none"]
    task_number: Annotated[LongArray, "[T] each task's number in the order of arrival, or -1"]
    is_open: Annotated[BoolArray, "[T] whether it waits for a team"]
    task_xy: Annotated[Array, "[T, 2] where it is; 0 where there is no task, like the next two"]
    task_value: Annotated[Array, "[T] what it would pay now"]
    task_need: Annotated[Array, "[T, K] the abilities that it needs"]
    done_names: Annotated[Array, "[D] the names of the tasks that are done"]
    done_number: Annotated[LongArray, "[D] each one's number in the order of arrival"]
    done_xy: Annotated[Array, "[D, 2] where it was"]
    done_value: Annotated[Array, "[D] what it has paid"]
    done_cost: Annotated[Array, "[D] what its team has cost"]
    done_after: Annotated[Array, "[D] the time from its arrival until it was done"]
    n_tasks: Annotated[int, "the number of tasks of the whole day"]
    now: Annotated[float, "the time, in the unit of `horizon`"]


class DayRules(RuleSupport):
    """The items are the entities, and the places are the task bins."""

    facts_class = DayFacts
    axes = ("entities", "tasks")
    proposal_facts: ClassVar[Mapping[str, str]] = {
        "proposed_team": "[M, T] whether an entity is in the team that is proposed for a task, with `action=team`"
    }

    def start_data(self, problem: Any, instance: TaskInstance) -> EpisodeData:
        return {
            "_entity_names": np.array([*map(instance.entity_name, range(instance.n_entities))], np.str_),
            "_task_names": np.array([*map(instance.task_name, range(instance.n_tasks)), ""]),  # the last is NO_TASK's
        }

    def read(self, problem: Any, state: Any, row: int, data: EpisodeData) -> DayFacts:
        model: State = state.model
        n_entities, n_bins = model.n_entities.item(row), model.n_bins.item(row)
        n_abilities, n_tasks = model.n_abilities.item(row), model.n_tasks.item(row)
        phase = model.phase[row, :n_bins]
        has_task = (phase != EMPTY)[:, None]
        tasks = model.bin_task[row, :n_bins].copy()
        (done,) = (model.done_at[row, :n_tasks] < NEVER).nonzero()

        task_of = model.alloc.bin_of[row, :n_entities].copy()
        last_done = model.last_task[row, :n_entities]
        has_left = (task_of >= 0) & (phase == CLOSED)[task_of]  # a team that is forming may still be disbanded

        return DayFacts(
            entity_names=data["_entity_names"],
            entity_xy=model.xy[row, :n_entities].copy(),
            entity_cost=model.cost[row, :n_entities].copy(),
            ability=model.alloc.demand[row, :n_entities, 0, :n_abilities].copy(),
            task_of=task_of,
            last_task=np.where(has_left, tasks[task_of], last_done),
            free_since=np.where(last_done == NO_TASK, 0.0, model.done_at[row][last_done]),
            task_names=data["_task_names"][tasks],
            task_number=tasks,
            is_open=phase == OPEN,
            task_xy=np.where(has_task, model.bin_xy[row, :n_bins], 0.0),
            task_value=model.bin_value[row, :n_bins].copy(),
            task_need=np.where(has_task, model.bin_need[row, :n_bins, :n_abilities], 0.0),
            done_names=data["_task_names"][done],
            done_number=done,
            done_xy=model.task_xy[row].take(done, axis=0),
            done_value=model.paid_value[row][done],
            done_cost=model.paid_cost[row][done],
            done_after=model.done_at[row][done] - model.task_arrival[row][done],
            n_tasks=n_tasks,
            now=model.now.item(row),
        )

    def read_proposals(self, problem: Any, state: Any, row: int) -> dict[str, Array]:
        n_entities, n_bins = state.model.n_entities.item(row), state.model.n_bins.item(row)
        members = np.zeros((n_entities, n_bins), np.bool_)
        if problem.sends_teams:
            members = state.teams.team[row, :n_bins, :n_entities].T & state.proposals.is_legal[row, :n_bins]

        members.setflags(write=False)
        return {"proposed_team": members}

    def is_idle(self, state: Any, row: int, actions: IntArray) -> bool:
        return bool(state.model.is_over[row])

    def shape(self, facts: DayFacts) -> tuple[int, int]:
        return len(facts.task_of), len(facts.is_open)

    def identity(self, instance: TaskInstance) -> object:
        return instance.cost, instance.ability, instance.xy, instance.n_tasks  # the tasks are the hidden future

    def reward_unit(self, problem: Any, state: Any, row: int) -> float:
        return float(state.model.reward_scale[row])

    def obedient_solvers(self, problem: Any) -> tuple[str, ...]:
        """Return the heuristics that choose among the proposed teams."""
        if problem.sends_teams:
            return "linear_cma", "tuned_patience", "patience", "greedy"
        return "linear_cma", "proposed_patience", "proposed_greedy"

    def refusal(self, problem: Any) -> str:
        if problem.mode == "paper":
            return "mode=paper keeps the published rules. Leave it out."
        if problem.has_constraint and problem.adds_members:
            return "`forbidden` could leave a started team without a legal member. Use action=team or action=entity."
        return ""

    def forbidden_placements(self, problem: Any, pairs: BoolArray, slot: int) -> BoolArray:
        is_entity = problem.assigns_entities  # a proposed team has no forbidden member
        return super().forbidden_placements(problem, pairs if is_entity else pairs[:0], slot)

    def restrict_slots(self, problem: Any, state: Any, row: int, pairs: BoolArray, slot_mask: BoolArray) -> None:
        if not problem.assigns_entities:
            return

        model: State = state.model
        n_entities, n_bins = pairs.shape
        is_lacking = model.alloc.used[row, :, :n_bins] < model.alloc.capacity[row, :, :n_bins]  # [K, T]
        contributes = (model.alloc.demand[row, :n_entities, 0] > 0) @ is_lacking
        slot_mask[:n_entities] &= (contributes & (model.phase[row, :n_bins] == OPEN) & ~pairs).any(axis=1)

    def adapts(self, problem: Any) -> bool:
        return bool(problem.sends_teams)

    def adapt(self, problem: Any, state: Any, row: int, pairs: BoolArray) -> None:
        params = row_params(problem.model_params, state.model, row)
        arrays = (state.model, state.lp, state.teams, state.proposals, problem.price_coefficients)
        propose_without(params, *arrays, row, pairs, state.teams.is_free[row].copy())

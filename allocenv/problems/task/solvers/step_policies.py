"""The heuristics in an environment whose actions are finer than their own, or are in another order.

A heuristic chooses its teams on a copy of the episode that has its own kind of action. The teams are then sent one
member at a time.
"""

from dataclasses import replace
from functools import partial

import numpy as np

from allocenv.core import IntArray
from allocenv.core.arrays import copy_arrays, load_arrays
from allocenv.core.batch import Batch
from allocenv.core.solving.rollout import MakePolicy, PolicySolver
from allocenv.core.solving.solver import SolverSpec
from allocenv.problems.task.members.state import is_in_reach
from allocenv.problems.task.problem import TaskAllocation
from allocenv.problems.task.solvers.registry import solvers_for
from allocenv.problems.task.state import NO_BIN, NO_TASK, OPEN, State, row_params
from allocenv.utils.errors import UserError

type Action = tuple[int, int]
type Teams = dict[int, list[int]]  # the members by task bin


class MemberByMember:
    """A heuristic for one episode with `action="member"` or `"entity"`, in a batch of one row."""

    def __init__(self, spec: SolverSpec, problem: TaskAllocation, rng: np.random.Generator) -> None:
        assert isinstance(spec.solver, PolicySolver)
        self._name = spec.solver.name
        self._problem = problem
        self._copy = Batch(replace(problem, action=str(spec.interface["action"])), 1)
        self._copy.state.teams.solved_task[:] = NO_TASK
        self._policy = spec.solver.make(self._copy.problem, rng)

        self._plan: list[Action] = []
        self._forecast = Batch(problem, 1)  # the episode at the end of the plan
        self._is_copy_valid = False  # whether the copy has taken the plan's decision too
        self._planned_at = (np.nan, 0)  # the time, and the steps that were left

    def __call__(self, batch: Batch[TaskAllocation]) -> IntArray:
        """Return the next action, [1, 2]. Raises UserError if it would have to complete another policy's team."""
        state: State = batch.state.model
        time, steps_left = self._planned_at
        n_taken = steps_left - int(state.steps_left[0])
        remaining = self._plan[n_taken:] if time == state.now[0] else []
        if remaining and batch.placement_mask(np.array([remaining[0][0]]))[0, remaining[0][1]]:
            return np.array(remaining[:1], np.int32)

        if self._problem.adds_members and batch.state.forming.task_bin[0] != NO_BIN:
            advice = "Switch between policies only where no team is forming"
            raise UserError(f"{self._name} chooses whole teams, and cannot complete that of another policy. {advice}.")

        disbanding = self._disbanding(state)
        self._plan = disbanding or self._new_plan(state)
        self._planned_at = float(state.now[0]), int(state.steps_left[0])

        load_arrays(self._forecast.state, copy_arrays(batch.state))
        for action in self._plan:
            self._forecast.step(np.array([action]))
        self._is_copy_valid = not disbanding
        return np.array(self._plan[:1], np.int32)

    def _disbanding(self, state: State) -> list[Action]:
        """Return the actions that disband the teams which another policy has begun."""
        no_entity, _ = self._problem.noop_action
        is_forming = (state.phase[0] == OPEN) & (state.alloc.n_held[0, : state.phase.shape[1]] > 0)
        return [(no_entity, task_bin) for task_bin in np.flatnonzero(is_forming).tolist()]

    def _new_plan(self, state: State) -> list[Action]:
        wait = self._problem.noop_action
        if self._copy.problem.sends_teams:
            return self._sending(self._proposed_team(state), state) or [wait]

        load_arrays(self._copy.state.model, copy_arrays(state))
        return [*self._sending(self._teams_of_round(), state), wait]

    def _proposed_team(self, state: State) -> Teams:
        """Return the team that the heuristic takes, if any.

        Proposals depend on the earlier rounds, so the copy plays the whole episode, unless another policy has acted.
        """
        copy = self._copy
        is_on_plan = self._is_copy_valid and _are_alike(self._forecast.state.model, state)
        if not is_on_plan or copy.state.model.now[0] < state.now[0]:
            load_arrays(copy.state.model, copy_arrays(state))
            copy.problem.begin_round(row_params(self._problem.model_params, state, 0), copy.state, 0)
        elif not _are_alike(copy.state.model, state):  # it has skipped this round, in which no team is proposed
            return {}

        action = self._policy(copy)
        task_bin = int(action[0, 0])
        is_wait = task_bin == copy.problem.noop_action[0]
        teams = {} if is_wait else {task_bin: np.flatnonzero(copy.state.teams.team[0, task_bin]).tolist()}
        copy.step(action)
        return teams

    def _teams_of_round(self) -> Teams:
        """Return the teams that the heuristic completes before it waits."""
        no_entity, _ = wait = self._copy.problem.noop_action

        teams: Teams = {}
        while (action := tuple(self._policy(self._copy)[0].tolist())) != wait:
            self._copy.step(np.array([action]))
            entity, task_bin = action
            if entity == no_entity:
                teams.pop(task_bin, None)
            else:
                teams.setdefault(task_bin, []).append(entity)
        return teams

    def _sending(self, teams: Teams, state: State) -> list[Action]:
        """Return the actions that send these teams. With `action="member"`, one that would finish late cannot leave."""
        if not self._problem.adds_members:
            return [(entity, task_bin) for task_bin, members in teams.items() for entity in members]

        _, no_entity = self._problem.noop_action
        params = row_params(self._problem.model_params, state, 0)
        return [
            (task_bin, entity)
            for task_bin, members in teams.items()
            if all(is_in_reach(params, state, 0, member, task_bin) for member in members)
            for entity in (no_entity, *members)
        ]


def _are_alike(first: State, second: State) -> bool:
    """Return whether two episodes are at the same time, with the same open tasks and the same teams."""
    same_tasks = np.array_equal(first.bin_task, second.bin_task) and np.array_equal(first.phase, second.phase)
    same_teams = np.array_equal(first.alloc.bin_of, second.alloc.bin_of)
    return bool(first.now[0] == second.now[0]) and same_tasks and same_teams


def step_policies(problem: TaskAllocation) -> dict[str, MakePolicy]:
    """Return the heuristics that have other actions than the problem. Proposed teams cannot express any such."""
    solvers = {} if problem.sends_teams else solvers_for(problem)
    return {name: partial(MemberByMember, spec) for name, spec in solvers.items() if spec.interface}

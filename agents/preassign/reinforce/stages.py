"""Both stages of a round: each entity becomes a candidate for a task, then each task selects its team.

A stage makes at most M choices in a round, and takes one number of `uniforms` [B, M] for each entity or draw: a random
one in [0, 1), or GREEDY. With `for_learning`, the log that it returns has the choices of all rounds. Otherwise the
rounds take turns in a small log, which is of no further use.

Shapes: B rounds, M entities, T tasks, K abilities.
"""

from typing import NamedTuple

import numpy as np

from allocenv.agents.preassign.observation import AMOUNT_TOLERANCE, AMOUNTS, NO_TASK, Dispatches
from allocenv.agents.preassign.reinforce.attention import Attention, FrozenAttention
from allocenv.agents.preassign.reinforce.choices import OPTIONS, ChoiceLog, add_option, add_query, choose, clear
from allocenv.core import Array, BoolArray, FloatArray, LongArray
from allocenv.jit import by_address, kernel

NO_ENTITY = -1


@by_address
class Teams(NamedTuple):
    """The teams that stage two has selected. Only the entries of complete teams have a meaning."""

    task_of: LongArray  # [B, M]  the task whose team the entity is in, or NO_TASK
    lacking: FloatArray  # [B, T, K]  the need that the team does not cover
    excess: FloatArray  # [B, T, K]  its abilities beyond the need
    net: FloatArray  # [B, T]  value minus cost
    arrival: FloatArray  # [B, T]  the longest travel time of a member
    is_complete: BoolArray  # [B, T]


def assign_candidates(
    attention: Attention, rounds: Dispatches, uniforms: Array, for_learning: bool = False
) -> tuple[LongArray, ChoiceLog]:
    """Run stage one. Return the task for which each entity is a candidate [B, M], or NO_TASK if it fits none."""
    n_rounds, n_entities, n_tasks = rounds.fits.shape
    supply = _total_abilities(rounds, rounds.fits).sum(axis=2)
    need = rounds.tasks[..., AMOUNTS].copy()

    candidate_for = np.full((n_rounds, n_entities), NO_TASK)
    log = _allocate_log(rounds, rounds.fits.sum(axis=(1, 2)), for_learning)
    _assign(log, attention.frozen(n_tasks), rounds, need, supply, uniforms, for_learning, candidate_for)
    return candidate_for, log


def select_teams(
    attention: Attention, rounds: Dispatches, candidate_for: LongArray, uniforms: Array, for_learning: bool = False
) -> tuple[Teams, ChoiceLog]:
    """Run stage two: each task whose candidates can cover its need draws members from them until they do.

    Later members may make an earlier one superfluous. The team then drops it, as the genetic algorithm's teams do.
    """
    n_rounds, n_entities, n_tasks = rounds.fits.shape
    is_candidate = candidate_for[..., None] == np.arange(n_tasks)  # [B, M, T]
    abilities = _total_abilities(rounds, is_candidate)

    teams = Teams(
        task_of=np.full((n_rounds, n_entities), NO_TASK),
        lacking=rounds.tasks[..., AMOUNTS].copy(),
        excess=np.zeros_like(abilities),
        net=rounds.tasks[..., 0].copy(),
        arrival=np.zeros((n_rounds, n_tasks), np.float32),
        is_complete=np.zeros((n_rounds, n_tasks), np.bool_),
    )

    can_cover = (teams.lacking - abilities < AMOUNT_TOLERANCE).all(axis=2)
    supply = abilities.sum(axis=2) * can_cover

    n_candidates = is_candidate.sum(axis=1)
    max_options = (n_candidates * (n_candidates + 1) // 2).sum(axis=1)  # each draw has at least one option fewer
    log = _allocate_log(rounds, max_options, for_learning)
    _select(log, attention.frozen(n_tasks), rounds, candidate_for, supply, uniforms, for_learning, teams)
    return teams, log


def _total_abilities(rounds: Dispatches, is_counted: BoolArray) -> FloatArray:
    """Return the sum of the abilities [B, T, K] of the entities in a mask [B, M, T]."""
    totals: FloatArray = is_counted.transpose(0, 2, 1).astype(np.float32) @ rounds.entities[..., AMOUNTS]
    return totals


def _allocate_log(rounds: Dispatches, max_options: LongArray, for_learning: bool) -> ChoiceLog:
    if for_learning:
        return ChoiceLog.allocate(rounds, int(max_options.sum()), len(max_options))
    return ChoiceLog.allocate(rounds, int(max_options.max()), 1)


@kernel
def _assign(
    log: ChoiceLog,
    attention: FrozenAttention,
    rounds: Dispatches,
    need: FloatArray,
    supply: FloatArray,
    uniforms: Array,
    for_learning: bool,
    candidate_for: LongArray,
) -> None:
    n_rounds, n_entities, n_tasks = rounds.fits.shape
    for row in range(n_rounds):
        if not for_learning:
            clear(log)
        for task in range(n_tasks):
            add_query(log, attention, rounds, row, task, need[row, task], 0.0, supply[row, task])

        for entity in range(n_entities):
            first_option = log.counts[OPTIONS]
            for task in range(n_tasks):
                if rounds.fits[row, entity, task]:
                    add_option(log, attention, rounds, row, entity, task, need[row, task], 0.0)

            if log.counts[OPTIONS] > first_option:
                option = choose(log, row, first_option, uniforms[row, entity])
                candidate_for[row, entity] = log.task_of[option]


@kernel
def _select(
    log: ChoiceLog,
    attention: FrozenAttention,
    rounds: Dispatches,
    candidate_for: LongArray,
    supply: FloatArray,
    uniforms: Array,
    for_learning: bool,
    teams: Teams,
) -> None:
    """Form the teams of the tasks whose `supply` [B, T] is above zero."""
    n_rounds, n_entities, n_tasks = rounds.fits.shape
    for row in range(n_rounds):
        if not for_learning:
            clear(log)

        n_draws = 0
        for task in range(n_tasks):
            lacking = teams.lacking[row, task]
            while supply[row, task] > 0 and _has_useful_candidate(rounds, candidate_for, teams, row, task):
                arrival = teams.arrival[row, task]
                add_query(log, attention, rounds, row, task, lacking, arrival, supply[row, task])

                first_option = log.counts[OPTIONS]
                for entity in range(n_entities):
                    if _is_useful_candidate(rounds, candidate_for, teams, row, entity, task):
                        add_option(log, attention, rounds, row, entity, task, lacking, arrival)

                option = choose(log, row, first_option, uniforms[row, n_draws])
                _add_member(rounds, teams, row, log.entity_of[option], task)
                n_draws += 1

            if teams.is_complete[row, task]:
                _drop_spare_members(rounds, teams, row, task)


@kernel
def _has_useful_candidate(rounds: Dispatches, candidate_for: LongArray, teams: Teams, row: int, task: int) -> bool:
    for entity in range(candidate_for.shape[1]):
        if _is_useful_candidate(rounds, candidate_for, teams, row, entity, task):
            return True
    return False


@kernel
def _is_useful_candidate(
    rounds: Dispatches, candidate_for: LongArray, teams: Teams, row: int, entity: int, task: int
) -> bool:
    """Return whether the entity is a candidate outside the team, with an ability that the team still lacks."""
    if candidate_for[row, entity] != task or teams.task_of[row, entity] == task:
        return False

    for k in range(teams.lacking.shape[2]):
        if teams.lacking[row, task, k] > 0 and rounds.entities[row, entity, 1 + k] > 0:
            return True
    return False


@kernel
def _add_member(rounds: Dispatches, teams: Teams, row: int, entity: int, task: int) -> None:
    teams.task_of[row, entity] = task
    teams.net[row, task] -= rounds.cost[row, entity, task]
    teams.arrival[row, task] = max(teams.arrival[row, task], rounds.travel[row, entity, task])

    teams.is_complete[row, task] = True
    for k in range(teams.lacking.shape[2]):
        rest = teams.lacking[row, task, k] - rounds.entities[row, entity, 1 + k]
        if rest < AMOUNT_TOLERANCE:
            teams.excess[row, task, k] -= rest
            teams.lacking[row, task, k] = 0.0
        else:
            teams.lacking[row, task, k] = rest
            teams.is_complete[row, task] = False


@kernel
def _drop_spare_members(rounds: Dispatches, teams: Teams, row: int, task: int) -> None:
    """Drop the members that the team can do without, the most expensive first."""
    spare = _most_expensive_spare(rounds, teams, row, task)
    while spare != NO_ENTITY:
        teams.task_of[row, spare] = NO_TASK
        teams.net[row, task] += rounds.cost[row, spare, task]
        for k in range(teams.excess.shape[2]):
            teams.excess[row, task, k] -= rounds.entities[row, spare, 1 + k]
        spare = _most_expensive_spare(rounds, teams, row, task)

    teams.arrival[row, task] = 0.0
    for entity in range(teams.task_of.shape[1]):
        if teams.task_of[row, entity] == task:
            teams.arrival[row, task] = max(teams.arrival[row, task], rounds.travel[row, entity, task])


@kernel
def _most_expensive_spare(rounds: Dispatches, teams: Teams, row: int, task: int) -> int:
    spare = NO_ENTITY
    for entity in range(teams.task_of.shape[1]):
        is_spare = teams.task_of[row, entity] == task
        for k in range(teams.excess.shape[2]):
            is_spare = is_spare and rounds.entities[row, entity, 1 + k] < teams.excess[row, task, k] + AMOUNT_TOLERANCE

        if is_spare and (spare == NO_ENTITY or rounds.cost[row, entity, task] > rounds.cost[row, spare, task]):
            spare = entity
    return spare

"""Greedy construction of a team.

The functions read `is_free`, `price` and `ability_value` from the scratch arrays, and write `team`, `members` and
`team_ability`. They are merged into their callers, because a call that passes the state takes a microsecond.

Sources: Chvatal, "A greedy heuristic for the set-covering problem", 1979; Dobson, "Worst-case analysis of greedy
heuristics for integer programming with nonnegative data", 1982.
"""

from allocenv.core.resource_state import NO_ITEM
from allocenv.jit import kernel
from allocenv.jit.indices import as_index
from allocenv.problems.task.state import State
from allocenv.problems.task.teams.scratch import Scratch

NO_TEAM = -1  # returned instead of a team size if no team exists


@kernel
def greedy_cover(state: State, scratch: Scratch, row: int, task_bin: int, by_price_alone: bool) -> int:
    """Complete the bin's team with the entities that add the most value per unit of price.

    With `by_price_alone`, all entities that add anything count as adding the same.

    Returns:
        The number of entities added to those already committed, or NO_TEAM if the free entities are not enough.
    """
    for entity in range(state.n_entities[row]):
        scratch.team[row, task_bin, entity] = False
    for k in range(state.n_abilities[row]):
        scratch.team_ability[row, k] = state.alloc.used[row, k, task_bin]

    n_members = as_index(0)
    while not _covers_need(state, scratch, row, task_bin, as_index(NO_ITEM)):
        entity = _best_addition(state, scratch, row, task_bin, by_price_alone)
        if entity == NO_ITEM:
            return as_index(NO_TEAM)
        _add_member(state, scratch, row, task_bin, n_members, entity)
        n_members += 1
    return n_members


@kernel
def drop_redundant(state: State, scratch: Scratch, row: int, task_bin: int, n_members: int) -> None:
    """Drop any redundant members that `greedy_cover` added, most expensive first."""
    for position in range(n_members):
        member = scratch.members[row, position]
        if _covers_need(state, scratch, row, task_bin, member):
            scratch.team[row, task_bin, member] = False
            for k in range(state.n_abilities[row]):
                scratch.team_ability[row, k] -= state.alloc.demand[row, member, 0, k]


@kernel
def _covers_need(state: State, scratch: Scratch, row: int, task_bin: int, excluded_member: int) -> bool:
    """Return whether the team being built covers the bin's need, ignoring `excluded_member` (may be NO_ITEM)."""
    for k in range(state.n_abilities[row]):
        amount = scratch.team_ability[row, k]
        if excluded_member != NO_ITEM:
            amount -= state.alloc.demand[row, excluded_member, 0, k]
        if amount < state.alloc.capacity[row, k, task_bin]:
            return False
    return True


@kernel
def _best_addition(state: State, scratch: Scratch, row: int, task_bin: int, by_price_alone: bool) -> int:
    """Return the free entity that adds the most needed ability value per unit of price, or NO_ITEM."""
    best_entity = as_index(NO_ITEM)
    best_ratio = 0.0
    for entity in range(state.n_entities[row]):
        if not scratch.is_free[row, entity] or scratch.team[row, task_bin, entity]:
            continue

        value = 0.0
        for k in range(state.n_abilities[row]):
            lacking = state.alloc.capacity[row, k, task_bin] - scratch.team_ability[row, k]
            if lacking > 0:
                value += scratch.ability_value[row, task_bin, k] * min(lacking, state.alloc.demand[row, entity, 0, k])
        if by_price_alone and value > 0.0:
            value = 1.0

        if value > best_ratio * scratch.price[row, entity]:
            best_entity = entity
            best_ratio = value / scratch.price[row, entity]
    return best_entity


@kernel
def _add_member(state: State, scratch: Scratch, row: int, task_bin: int, n_members: int, entity: int) -> None:
    """Add the entity to the team, and keep `members` sorted by decreasing price."""
    position = n_members
    while position > 0 and scratch.price[row, scratch.members[row, position - 1]] < scratch.price[row, entity]:
        scratch.members[row, position] = scratch.members[row, position - 1]
        position -= 1
    scratch.members[row, position] = entity

    scratch.team[row, task_bin, entity] = True
    for k in range(state.n_abilities[row]):
        scratch.team_ability[row, k] += state.alloc.demand[row, entity, 0, k]

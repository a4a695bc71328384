"""The cheapest ways to complete a team with one or two more entities.

The last members of a team cause most of its waste, and whether one of them is a good choice depends on who could follow
it. This search looks that one step ahead.
"""

import numpy as np

from allocenv.jit import kernel
from allocenv.problems.task.members.state import Forming, lacking, may_join
from allocenv.problems.task.model import service_cost
from allocenv.problems.task.params import Params
from allocenv.problems.task.state import State

#: Each pair includes one of this many well-ranked entities, so the search takes linear time in the size of the fleet.
MAX_ANCHORS = 32

# The values of `Forming.pair_cost` that are not costs
MAY_NOT_JOIN = -1.0
NO_PARTNER = np.inf


@kernel
def find_partners(params: Params, state: State, forming: Forming, row: int) -> float:
    """Return the lowest cost at which one or two entities complete the forming team, or NO_PARTNER.

    For each entity, it writes the lowest such cost that includes the entity to `forming.pair_cost`.
    """
    task_bin = forming.task_bin[row]
    n_entities = state.n_entities[row]

    # Single entities
    best_cost = NO_PARTNER
    for entity in range(n_entities):
        if not may_join(params, state, row, entity, task_bin):
            forming.pair_cost[row, entity] = MAY_NOT_JOIN
        elif _completes_alone(state, row, entity, task_bin):
            forming.pair_cost[row, entity] = service_cost(state, row, entity, task_bin)
            best_cost = min(best_cost, forming.pair_cost[row, entity])
        else:
            forming.pair_cost[row, entity] = NO_PARTNER

    # Pairs. One of the two must bring at least half of any ability, so only such entities are tried as anchors.
    scarcest = _most_lacking_ability(state, forming, row, task_bin)
    n_anchors = 0
    for rank in range(n_entities):
        anchor = forming.ranking[row, task_bin, rank]
        brings_half = 2 * state.alloc.demand[row, anchor, 0, scarcest] >= lacking(state, row, task_bin, scarcest)
        if not brings_half or forming.pair_cost[row, anchor] == MAY_NOT_JOIN:
            continue

        best_cost = min(best_cost, _try_partners(state, forming, row, anchor, task_bin))
        n_anchors += 1
        if n_anchors == MAX_ANCHORS:
            break
    return best_cost


@kernel
def _try_partners(state: State, forming: Forming, row: int, anchor: int, task_bin: int) -> float:
    """Lower `pair_cost` for each pair with the anchor that completes the team, and return the cheapest one's cost."""
    anchor_cost = service_cost(state, row, anchor, task_bin)
    for partner in range(state.n_entities[row]):
        is_candidate = partner != anchor and forming.pair_cost[row, partner] != MAY_NOT_JOIN
        if is_candidate and _complete_together(state, row, anchor, partner, task_bin):
            cost = anchor_cost + service_cost(state, row, partner, task_bin)
            forming.pair_cost[row, anchor] = min(forming.pair_cost[row, anchor], cost)
            forming.pair_cost[row, partner] = min(forming.pair_cost[row, partner], cost)
    return float(forming.pair_cost[row, anchor])


@kernel
def _completes_alone(state: State, row: int, entity: int, task_bin: int) -> bool:
    for k in range(state.n_abilities[row]):
        if state.alloc.demand[row, entity, 0, k] < lacking(state, row, task_bin, k):
            return False
    return True


@kernel
def _complete_together(state: State, row: int, first: int, second: int, task_bin: int) -> bool:
    demand = state.alloc.demand
    for k in range(state.n_abilities[row]):
        if demand[row, first, 0, k] + demand[row, second, 0, k] < lacking(state, row, task_bin, k):
            return False
    return True


@kernel
def _most_lacking_ability(state: State, forming: Forming, row: int, task_bin: int) -> int:
    most_lacking = 0
    largest_size = 0.0
    for k in range(state.n_abilities[row]):
        size = lacking(state, row, task_bin, k) * forming.size_per_unit[row, k]
        if size > largest_size:
            most_lacking = k
            largest_size = size
    return most_lacking

"""Need and cost measures used by the entity, task and placement features."""

from allocenv.jit import kernel
from allocenv.problems.task.columns import to_unit
from allocenv.problems.task.state import State

LARGE_TEAM_SIZE = 16.0  # the team size at which the size feature saturates


@kernel
def contribution(state: State, row: int, entity: int, slot: int) -> float:
    """Return the fraction of the slot's unmet need that the entity covers, averaged over the missing abilities."""
    total = 0.0
    n_lacking = 0
    for k in range(state.n_abilities[row]):
        lacking = state.alloc.capacity[row, k, slot] - state.alloc.used[row, k, slot]
        if lacking > 0:
            total += min(state.alloc.demand[row, entity, 0, k], lacking) / lacking
            n_lacking += 1
    return total / n_lacking if n_lacking > 0 else 0.0


@kernel
def unmet_fraction(state: State, row: int, slot: int) -> float:
    """Return the unmet fraction of the slot's need, averaged over the needed abilities."""
    total = 0.0
    n_needed = 0
    for k in range(state.n_abilities[row]):
        need = state.alloc.capacity[row, k, slot]
        if need > 0:
            total += max(need - state.alloc.used[row, k, slot], 0) / need
            n_needed += 1
    return total / n_needed if n_needed > 0 else 0.0


@kernel
def cost_per_value(cost: float, value: float) -> float:
    """Return cost / value, mapped from [0, 2] to [0, 1]; 1 if the value is 0."""
    return to_unit(cost / value, 2.0) if value > 0.0 else 1.0

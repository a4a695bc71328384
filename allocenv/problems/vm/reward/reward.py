"""The reward of VM rescheduling. `step` in `model.py` pays it for each migration, and nothing for stopping."""

from allocenv.jit import inlined
from allocenv.problems.vm.reward.objective import CompiledObjective


@inlined
def migration_reward(weights: CompiledObjective, decrease: float, unit: float, migration_cost: float) -> float:
    """Return the chunks that a migration has gained, minus its price.

    Args:
        weights: has the price of a migration; see `objective.py`.
        decrease: how much the objective has fallen. By default that is the fragment rate.
        unit: the decrease that earns a reward of 1: by default, that of one more free chunk.
        migration_cost: the cost of moving this VM.
    """
    return decrease / unit - weights.move_price * migration_cost

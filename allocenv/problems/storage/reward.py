"""The rewards of the storage environment. The steps in `modes/` call these functions.

The parameter `reward` of `Storage` selects one for training windows. Replays always give the first.
    latency: minus the `total_cost` that the action adds.
    hindsight: what a decision will gain, computed from the later requests of the trace. For an admission, see
        `simulator.admission.gain_in_hindsight`, and for a prefetch, `simulator/hindsight.py`.

Evaluations do not depend on the reward: they report `Storage.cost`.
"""

from allocenv.jit import kernel
from allocenv.problems.storage.episode import EpisodeParams, Progress
from allocenv.problems.storage.simulator.state import State
from allocenv.problems.storage.simulator.system import Rules

REWARDS = ("latency", "hindsight")
LATENCY, HINDSIGHT = range(2)


@kernel
def total_cost(rules: Rules, state: State, progress: Progress, row: int) -> float:
    """Return the cost of the episode so far, in microseconds: the latency, plus the price of the wear."""
    cost: float = progress.latency_before[row] + state.latency[row] + rules.wear_us * state.pages_written[row, 0]
    return cost


@kernel
def latency_reward(params: EpisodeParams, cost_us: float) -> float:
    """Return minus a cost, in units of a random page read on the slowest device."""
    return -cost_us / params.slow_read_us


@kernel
def illegal_reward(params: EpisodeParams, state: State, row: int) -> float:
    """Return the penalty for an illegal action, which is worse than serving the request from the slowest device."""
    request = min(state.next_request[row], params.slow_only_us.size - 1)
    slow_only_us: float = params.slow_only_us[request]
    return -1.0 - slow_only_us / params.slow_read_us

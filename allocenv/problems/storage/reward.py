"""The rewards of the storage environment. To change a reward, edit this file; `dynamics.act` calls it.

The parameter `reward` of `Storage` selects one of two:
    latency: minus the `total_cost` that the action adds.
    hindsight: what an admission will gain, computed from the later requests of the trace.

The configs in configs/storage train with `hindsight`, which does not read `total_cost`. To train with a changed
`total_cost`, pass `--set params.reward=latency`.

Evaluations do not depend on the reward: they report `Storage.cost`.
"""

from allocenv.jit import merged
from allocenv.problems.storage.admission import gain_in_hindsight
from allocenv.problems.storage.episode import MIGRATION, EpisodeParams
from allocenv.problems.storage.reuse import ReuseCounts
from allocenv.problems.storage.state import State
from allocenv.problems.storage.system import Rules
from allocenv.problems.storage.trace import Requests

REWARDS = ("latency", "hindsight")
LATENCY, HINDSIGHT = range(2)


@merged
def total_cost(state: State, row: int) -> float:
    """Return the cost of the episode so far, in microseconds.

    To penalise wear as well, for example, add a multiple of `state.pages_written[row, 0]`.
    """
    cost: float = state.latency[row]
    return cost


@merged
def latency_reward(params: EpisodeParams, cost_before: float, cost_after: float) -> float:
    """Return minus the cost of a step, in units of a random page read on the slowest device.

    In mode `migration`, where a step serves up to `stride` requests, the cost is divided by `stride`.
    """
    requests_per_step = params.stride if params.mode == MIGRATION else 1
    return (cost_before - cost_after) / params.slow_read_us / requests_per_step


@merged
def hindsight_reward(
    requests: Requests, rules: Rules, params: EpisodeParams, state: State, reuse: ReuseCounts, row: int, device: int
) -> float:
    """Return what admitting the next request (device 0) will gain, or 0 if it is not admitted.

    This is called before the request is served.
    """
    reward = 0.0
    if device == 0:
        reward = gain_in_hindsight(requests, rules, params.next_use, state, reuse, row)
    return reward


@merged
def illegal_reward(params: EpisodeParams, state: State, row: int) -> float:
    """Return the penalty for an illegal action, which is worse than serving the request from the slowest device."""
    slow_only_us: float = params.slow_only_us[state.next_request[row]]
    return -1.0 - slow_only_us / params.slow_read_us

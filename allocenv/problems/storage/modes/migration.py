"""Mode `migration`: the agent chooses the settings of migration in idle time (`idle.py`) for the next requests.

There is one bin, the fastest device, so the same agent fits any number of devices. Its variants are the combinations
of settings. The last variant moves no page. The reserve is a parameter of the problem: bursts that need it are too
rare for an agent to learn its size.
"""

import itertools

import numpy as np

from allocenv.core import Array, FeatureNames, IntArray, Outcome
from allocenv.core.observation import NO_BIN, FeatureTable
from allocenv.jit import inlined, kernel
from allocenv.problems.storage.activity import ACTIVITY_FEATURES, record_activity, write_activity
from allocenv.problems.storage.dynamics import begin_step, end_step, record_request
from allocenv.problems.storage.episode import REQUEST_SLOT, Episode, EpisodeParams
from allocenv.problems.storage.modes.mode import Mode
from allocenv.problems.storage.observation import DEVICE_FEATURES, encode_log, squash, write_device_features
from allocenv.problems.storage.reward import RELATIVE, latency_reward, relative_reward, total_cost
from allocenv.problems.storage.simulator.costs import saving_us
from allocenv.problems.storage.simulator.devices import READ
from allocenv.problems.storage.simulator.guard import serve_guarded
from allocenv.problems.storage.simulator.idle import TUNED_SETTINGS, IdleSettings, serve_and_migrate
from allocenv.problems.storage.simulator.model import STAY
from allocenv.problems.storage.simulator.system import Rules
from allocenv.problems.storage.simulator.trace import Requests

# The three levels of each setting. The middle ones are those of the rule `idle_migration`.
READ_AHEAD_LEVELS = (0, TUNED_SETTINGS.read_ahead, 32)
MIN_READ_USES_LEVELS = (2, TUNED_SETTINGS.min_read_uses, 1 << 30)
WEAR_WEIGHT_LEVELS = (0.5, TUNED_SETTINGS.wear_weight, 2.5)
N_LEVELS = 3

#: The level of each setting in each variant but the last, [27, 3].
LEVELS = np.array(list(itertools.product(range(N_LEVELS), repeat=3)))
READ_AHEAD, MIN_READ_USES, WEAR_WEIGHT = range(3)
RULE_VARIANT = len(LEVELS) // 2
NO_MOVES = len(LEVELS)

SLOT_FEATURES = FeatureTable()
SLOT_FEATURES.add(*ACTIVITY_FEATURES)

CONTEXT_FEATURES = FeatureTable()
FASTEST_FREE = CONTEXT_FEATURES.add("free fraction of the fastest device")
CAPACITY = CONTEXT_FEATURES.add("capacity of the fastest device, log2(pages) / 16, at most 1")
WEAR_PRICE = CONTEXT_FEATURES.add("price p of a page's wear against the time s that a read of it saves, p / (p + s)")

PLACEMENT_FEATURES = FeatureTable()
PLACEMENT_FEATURES.add(*(f"reads ahead with a margin of {margin}" for margin in READ_AHEAD_LEVELS))
PLACEMENT_FEATURES.add(*(f"admits reads from use {n_uses}" for n_uses in MIN_READ_USES_LEVELS[:-1]), "admits no reads")
PLACEMENT_FEATURES.add(*(f"admits writes that save {weight:g} times their wear" for weight in WEAR_WEIGHT_LEVELS))


@kernel
def step(
    requests: Requests,
    rules: Rules,
    params: EpisodeParams,
    episode: Episode,
    actions: IntArray,
    out: Outcome,
    lo: int,
    hi: int,
) -> None:
    """Serve each row's next `stride` requests with the settings of its action."""
    state, progress, obs, _, _, _ = episode

    for row in range(lo, hi):
        if begin_step(params, state, progress, obs.legal, row, actions, out):
            step_index = (state.next_request[row] - progress.begin[row]) // params.stride
            cost_us = _serve_stride(requests, rules, params, episode, row, actions[row, 1])

            if progress.reward[row] == RELATIVE:
                out.rewards[row] = relative_reward(progress, row, step_index, cost_us)
            else:
                out.rewards[row] = latency_reward(params, cost_us / params.stride)

        end_step(state, progress, row, out)
        observe(requests, rules, params, episode, row)


@kernel
def measure_rule(
    requests: Requests, rules: Rules, params: EpisodeParams, episode: Episode, row: int, step_costs: Array
) -> None:
    """Play the row's episode with the settings of the rule `idle_migration`, and write the cost of each step."""
    for step_index in range(step_costs.size):
        step_costs[step_index] = _serve_stride(requests, rules, params, episode, row, RULE_VARIANT)


@kernel
def _serve_stride(
    requests: Requests, rules: Rules, params: EpisodeParams, episode: Episode, row: int, variant: int
) -> float:
    """Serve the requests of one step, and return their cost in microseconds."""
    state, progress, _, guard, _, activity = episode
    cost_before = total_cost(rules, state, progress, row)

    for _ in range(min(params.stride, progress.end[row] - state.next_request[row])):
        record_activity(requests, rules, state, activity, row, params.slow_read_us)
        if variant == NO_MOVES:
            serve_guarded(requests, rules, state, guard, row, STAY, 0)
        else:
            serve_and_migrate(requests, rules, state, guard, row, _settings_of(variant, params.reserve))
        record_request(params, state, progress, guard, row)

    return total_cost(rules, state, progress, row) - cost_before


@inlined
def _settings_of(variant: int, reserve: float) -> IdleSettings:
    return IdleSettings(
        reserve,
        READ_AHEAD_LEVELS[LEVELS[variant, READ_AHEAD]],
        MIN_READ_USES_LEVELS[LEVELS[variant, MIN_READ_USES]],
        WEAR_WEIGHT_LEVELS[LEVELS[variant, WEAR_WEIGHT]],
    )


@kernel
def observe(requests: Requests, rules: Rules, params: EpisodeParams, episode: Episode, row: int) -> None:
    """Write the row's observation. The slot stands for the coming requests, and describes the recent ones."""
    state, progress, obs, _, _, activity = episode

    write_activity(activity, row, obs.slots[row, REQUEST_SLOT])
    obs.slot_bin[row, REQUEST_SLOT] = NO_BIN
    write_device_features(requests, rules, params, state, progress, row, obs.bins[row])

    context = obs.context[row]
    context[FASTEST_FREE] = 1.0 - state.alloc.used[row, 0, 0] / rules.capacity[0]
    context[CAPACITY] = encode_log(float(rules.capacity[0]))
    context[WEAR_PRICE] = squash(rules.wear_us, max(saving_us(rules, 0, READ, 1, False), 1.0))

    obs.legal[row, :] = True
    for variant in range(NO_MOVES):
        for setting in range(LEVELS.shape[1]):
            obs.placements[row, variant, setting * N_LEVELS + LEVELS[variant, setting]] = 1.0


MODE = Mode(
    features=FeatureNames(
        slots=SLOT_FEATURES.descriptions,
        bins=DEVICE_FEATURES.descriptions,
        context=CONTEXT_FEATURES.descriptions,
        placements=PLACEMENT_FEATURES.descriptions,
    ),
    n_variants=NO_MOVES + 1,
    rewards=("latency", "relative"),
    uses_idle_time=True,
    start=observe,
    step=step,
)

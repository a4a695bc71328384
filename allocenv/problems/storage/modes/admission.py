"""Mode `admission`: placement alone. The agent decides, request by request, whether the pages move to a faster device.

The action is a device; the last one leaves all pages where they are. A full device evicts its least recently used
pages. Requests that leave no choice are served without a step.
"""

from allocenv.core import FeatureNames, FloatArray, IntArray, LongArray, Outcome
from allocenv.core.observation import NO_BIN, FeatureTable
from allocenv.jit import kernel
from allocenv.problems.storage.dynamics import begin_step, end_step, record_request
from allocenv.problems.storage.episode import REQUEST_SLOT, Episode, EpisodeParams, Progress
from allocenv.problems.storage.modes.mode import Mode
from allocenv.problems.storage.observation import (
    DEVICE_FEATURES,
    encode_log,
    encode_recency,
    squash,
    write_device_features,
)
from allocenv.problems.storage.reward import HINDSIGHT, latency_reward, total_cost
from allocenv.problems.storage.simulator.admission import (
    Estimate,
    can_admit,
    continues_previous,
    estimate_admission,
    gain_in_hindsight,
    next_uses,
    prepare_evictions,
    relative_gain,
)
from allocenv.problems.storage.simulator.guard import Guard, allows_admission, serve_guarded
from allocenv.problems.storage.simulator.model import STAY
from allocenv.problems.storage.simulator.reuse import ReuseCounts, eviction_age, record_accesses
from allocenv.problems.storage.simulator.state import State
from allocenv.problems.storage.simulator.system import Rules
from allocenv.problems.storage.simulator.trace import Requests

# The next request, as a candidate for the fastest device
SLOT_FEATURES = FeatureTable()
GAIN = SLOT_FEATURES.add("expected gain g of admitting the request against its cost c, (g - c) / (g + c)")
USES = SLOT_FEATURES.add("expected uses u of its pages before they are evicted again, u / (1 + u)")
MOVES = SLOT_FEATURES.add("time m of the moves, in units of what one use saves, m / (1 + m)")
LOST_SAVINGS = SLOT_FEATURES.add("time l that the evicted pages would have saved, in the same units, l / (1 + l)")
N_ESTIMATES = len(SLOT_FEATURES)
ACCESSES = SLOT_FEATURES.add("earlier accesses a of its first page, log2(1 + a) / 16")
RECENCY = SLOT_FEATURES.add("requests r since the last of them, r / (r + the age at which pages are evicted); 1: never")
SIZE = SLOT_FEATURES.add("size, log2(pages) / 16")
IS_WRITE = SLOT_FEATURES.add("the request is a write")
IS_SEQUENTIAL = SLOT_FEATURES.add("the request begins where the last one ended")
ON_FASTEST = SLOT_FEATURES.add("fraction of its pages that are on the fastest device")
FASTEST_FREE = SLOT_FEATURES.add("free fraction of the fastest device")
CONSTANT = SLOT_FEATURES.add("constant 1")

# The slot describes the fastest device, so only middle devices have placement features. The first columns match.
PLACEMENT_FEATURES = FeatureTable()
PLACEMENT_FEATURES.add(*(f"for a middle device: {text}" for text in SLOT_FEATURES.descriptions[:N_ESTIMATES]))
IS_MIDDLE = PLACEMENT_FEATURES.add("the device is a middle one that can take the request")

CONTEXT_FEATURES = FeatureTable()
REQUESTS_LEFT = CONTEXT_FEATURES.add("fraction of the window's requests that are left")
CONTEXT_FEATURES.add("always 0; pretrained networks expect the column")
LAST_LATENCY = CONTEXT_FEATURES.add(
    "latency t of the last request, as t / (1 + t), in units of a random read on the slowest device"
)
LAST_EVICTIONS = CONTEXT_FEATURES.add("number n of pages that the last request evicted, as n / (8 + n)")
CONTEXT_FEATURES.add("always 0; pretrained networks expect the column")

EVICTION_SCALE = 8.0  # the number of evicted pages whose feature is 0.5


@kernel
def step(
    requests: Requests,
    rules: Rules,
    params: EpisodeParams,
    next_use: LongArray,
    episode: Episode,
    actions: IntArray,
    out: Outcome,
    lo: int,
    hi: int,
) -> None:
    """Serve each row's next request as its action says, and the following ones for as long as they leave no choice."""
    state, progress, obs, guard, reuse, _, _ = episode
    slowest = rules.capacity.size - 1

    for row in range(lo, hi):
        if begin_step(params, state, progress, obs.legal, row, actions, out):
            device = actions[row, 1]
            cost_before = total_cost(rules, state, progress, row)
            if progress.reward[row] == HINDSIGHT and device < slowest:
                out.rewards[row] = gain_in_hindsight(requests, rules, next_use, state, reuse, row, device)

            _serve_until_choice(requests, rules, params, state, progress, guard, reuse, row, device)
            if progress.reward[row] != HINDSIGHT:
                out.rewards[row] = latency_reward(params, total_cost(rules, state, progress, row) - cost_before)

        end_step(state, progress, row, out)
        observe(requests, rules, params, episode, row)


@kernel
def _serve_until_choice(
    requests: Requests,
    rules: Rules,
    params: EpisodeParams,
    state: State,
    progress: Progress,
    guard: Guard,
    reuse: ReuseCounts,
    row: int,
    device: int,
) -> None:
    slowest = rules.capacity.size - 1
    while True:
        serve_on(requests, rules, state, guard, reuse, row, device)
        record_request(params, state, progress, guard, row)
        if state.next_request[row] == progress.end[row]:
            return

        for device in range(slowest):
            if is_legal(requests, rules, state, guard, row, device):
                return
        device = slowest


@kernel
def serve_on(
    requests: Requests, rules: Rules, state: State, guard: Guard, reuse: ReuseCounts, row: int, device: int
) -> float:
    """Serve the next request, and admit it to the device unless that is the slowest. Return its latency."""
    record_accesses(requests, state, reuse, row, eviction_age(rules, state, row))

    target = device if device < rules.capacity.size - 1 else STAY
    n_extra_evictions = prepare_evictions(requests, rules, state, reuse, row) if target == 0 else 0
    return serve_guarded(requests, rules, state, guard, row, target, n_extra_evictions)


@kernel
def is_legal(requests: Requests, rules: Rules, state: State, guard: Guard, row: int, device: int) -> bool:
    """Return whether the next request may be admitted to the device."""
    return can_admit(requests, rules, state, row, device) and allows_admission(
        requests, rules, state, guard, row, device
    )


@kernel
def warm_up(
    requests: Requests, rules: Rules, state: State, guard: Guard, reuse: ReuseCounts, row: int, n_requests: int
) -> None:
    """Serve the next requests by LRU, to fill the devices and the reuse statistics before an episode."""
    for _ in range(n_requests):
        record_accesses(requests, state, reuse, row, eviction_age(rules, state, row))
        serve_guarded(requests, rules, state, guard, row, 0, 0)


@kernel
def observe(requests: Requests, rules: Rules, params: EpisodeParams, episode: Episode, row: int) -> None:
    """Write the row's observation. The features of a device that cannot take the request are zero."""
    state, progress, obs, guard, reuse, _, _ = episode
    slowest = rules.capacity.size - 1

    write_device_features(requests, rules, params, state, progress, row, obs.bins[row])
    _write_context(params, state, progress, row, obs.context[row])

    obs.slots[row, REQUEST_SLOT, :] = 0.0
    obs.placements[row, REQUEST_SLOT, :, :] = 0.0
    obs.slot_bin[row, REQUEST_SLOT] = NO_BIN
    obs.legal[row, REQUEST_SLOT, :] = False
    obs.legal[row, REQUEST_SLOT, slowest] = True
    if progress.steps_left[row] <= 0:
        return

    record_accesses(requests, state, reuse, row, eviction_age(rules, state, row))
    obs.slot_bin[row, REQUEST_SLOT] = state.alloc.bin_of[row, requests.first_page[state.next_request[row]]]

    for device in range(slowest):
        if not is_legal(requests, rules, state, guard, row, device):
            continue

        obs.legal[row, REQUEST_SLOT, device] = True
        estimate = estimate_admission(requests, rules, state, reuse, row, device)
        if device == 0:
            _write_estimate(estimate, obs.slots[row, REQUEST_SLOT])
            _write_request(requests, rules, state, row, estimate.n_missing, obs.slots[row, REQUEST_SLOT])
        else:
            _write_estimate(estimate, obs.placements[row, REQUEST_SLOT, device])
            obs.placements[row, REQUEST_SLOT, device, IS_MIDDLE] = 1.0


@kernel
def _write_estimate(estimate: Estimate, out: FloatArray) -> None:
    out[GAIN] = relative_gain(estimate)
    out[USES] = squash(estimate.n_uses, 1.0)
    out[MOVES] = squash(estimate.moves_us, estimate.saved_per_use_us)
    out[LOST_SAVINGS] = squash(estimate.lost_savings_us, estimate.saved_per_use_us)


@kernel
def _write_request(requests: Requests, rules: Rules, state: State, row: int, n_missing: int, out: FloatArray) -> None:
    request = state.next_request[row]
    first_page = requests.first_page[request]
    n_pages = requests.n_pages[request]

    out[ACCESSES] = encode_log(1.0 + state.accesses[row, first_page])
    out[RECENCY] = encode_recency(state, row, first_page, eviction_age(rules, state, row))
    out[SIZE] = encode_log(float(n_pages))
    out[IS_WRITE] = requests.is_write[request]
    out[IS_SEQUENTIAL] = continues_previous(requests, request)
    out[ON_FASTEST] = 1.0 - n_missing / n_pages
    out[FASTEST_FREE] = 1.0 - state.alloc.used[row, 0, 0] / rules.capacity[0]
    out[CONSTANT] = 1.0


@kernel
def _write_context(params: EpisodeParams, state: State, progress: Progress, row: int, out: FloatArray) -> None:
    window_end = progress.end[row]
    out[REQUESTS_LEFT] = (window_end - state.next_request[row]) / (window_end - progress.begin[row])
    out[LAST_LATENCY] = squash(state.last_latency[row], params.slow_read_us)
    out[LAST_EVICTIONS] = squash(float(state.last_evictions[row]), EVICTION_SCALE)


MODE = Mode(
    features=FeatureNames(
        slots=SLOT_FEATURES.descriptions,
        bins=DEVICE_FEATURES.descriptions,
        context=CONTEXT_FEATURES.descriptions,
        placements=PLACEMENT_FEATURES.descriptions,
    ),
    n_slots=1,
    steps_per_request=1,
    defaults={"accounting": "charged", "loop": "closed", "wear_price": 0.0, "reward": "latency"},
    tables=lambda trace, rules: next_uses(trace),
    step=step,
)

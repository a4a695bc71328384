"""Mode `joint`: placement and migration together, request by request. This is Harmonia's division of work.

The bin of an action places the next request into the free space of a device. The last device takes a write, and leaves
the pages of a read where they are. The variant says how to use the idle time after the request: wait, demote its pages
before all others, or read ahead. Every legal device can be combined with every legal variant, so two agents can
choose them independently. Demotion keeps the reserve free in any case; see `idle.py`.

Requests that leave no choice are served without a step.
"""

from allocenv.core import FeatureNames, FloatArray, IntArray, Outcome
from allocenv.core.observation import NO_BIN, FeatureTable
from allocenv.core.resource_state import touch_last
from allocenv.jit import kernel, merged
from allocenv.problems.storage.activity import (
    ACTIVITY_FEATURES,
    continues_sequential_read,
    encode_pages,
    record_activity,
    residence_time,
    was_read_ahead,
    write_activity,
)
from allocenv.problems.storage.dynamics import begin_step, end_step, record_request
from allocenv.problems.storage.episode import REQUEST_SLOT, Episode, EpisodeParams
from allocenv.problems.storage.modes.mode import Mode
from allocenv.problems.storage.observation import (
    DEVICE_FEATURES,
    encode_log,
    encode_recency,
    squash,
    write_device_features,
)
from allocenv.problems.storage.reward import (
    HINDSIGHT,
    latency_reward,
    placement_gain_us,
    read_ahead_gain_us,
    space_value_us,
    total_cost,
)
from allocenv.problems.storage.simulator.costs import access_us, saving_us, wear_us
from allocenv.problems.storage.simulator.devices import READ, WRITE
from allocenv.problems.storage.simulator.guard import serve_guarded
from allocenv.problems.storage.simulator.idle import (
    IDLE_US,
    count_elsewhere,
    is_sequential_read,
    may_place,
    next_arrival,
    read_ahead_pages,
    use_idle_time,
    write_latency_us,
)
from allocenv.problems.storage.simulator.model import STAY
from allocenv.problems.storage.simulator.reuse import expected_uses, record_accesses
from allocenv.problems.storage.simulator.state import State
from allocenv.problems.storage.simulator.system import Rules
from allocenv.problems.storage.simulator.trace import Requests

# The variants, and the margin by which each reads ahead; see `idle.read_ahead_pages`
DEMOTE_FIRST, SHORT_READ_AHEAD, LONG_READ_AHEAD, WAIT = range(4)
READ_AHEAD_MARGINS = (0, 4, 16, 0)
N_VARIANTS = len(READ_AHEAD_MARGINS)

MAX_REWARD = 10.0

SLOT_FEATURES = FeatureTable()
IS_WRITE = SLOT_FEATURES.add("the request is a write")
SIZE = SLOT_FEATURES.add("its pages n, as n / (8 + n)")
ACCESSES = SLOT_FEATURES.add("earlier accesses a of its first page, as a / (4 + a)")
RECENCY = SLOT_FEATURES.add("requests r since the last of them, r / (r + the age at which pages are demoted); 1: never")
WAS_WRITTEN = SLOT_FEATURES.add("the last of them was a write")
USES = SLOT_FEATURES.add("expected uses u of its pages before they are demoted, u / (1 + u)")
ON_FASTEST = SLOT_FEATURES.add("fraction of its pages that are on the fastest device")
IS_SEQUENTIAL = SLOT_FEATURES.add("it is a sequential read")
IS_LONG_RUN = SLOT_FEATURES.add("it continues a sequential read")
WAS_READ_AHEAD = SLOT_FEATURES.add("its first page was read ahead")
GAP = SLOT_FEATURES.add("time t since the last request arrived, as t / (t + 1 ms)")

CONTEXT_FEATURES = FeatureTable()
CONTEXT_FEATURES.add(*ACTIVITY_FEATURES)
RESIDENCE = CONTEXT_FEATURES.add("the age at which pages are demoted, log2(requests) / 16, at most 1")

# Times are given as t / (|t| + u), where u is what the request would save on the fastest device plus its wear there.
PLACEMENT_FEATURES = FeatureTable()
MOVES_UP = PLACEMENT_FEATURES.add("the device is not the slowest")
GAIN_NOW = PLACEMENT_FEATURES.add("time that the request saves there at once, queues included, minus its wear")
READ_SAVING = PLACEMENT_FEATURES.add("time that a later read of the pages saves there")
READ_AHEAD_WEAR = PLACEMENT_FEATURES.add("wear of the pages that would be read ahead")
READ_AHEAD_SIZE = PLACEMENT_FEATURES.add("their number n, as n / (8 + n)")

ACCESS_SCALE = 4.0  # the number of accesses whose feature is 0.5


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
    """Serve each row's next request as its action says, and the following ones for as long as they leave no choice."""
    state, progress, obs, _, _, _ = episode
    slowest = rules.capacity.size - 1

    for row in range(lo, hi):
        if begin_step(params, state, progress, obs.legal, row, actions, out):
            device, variant = divmod(actions[row, 1], N_VARIANTS)
            cost_before = total_cost(rules, state, progress, row)
            if progress.reward[row] == HINDSIGHT:
                out.rewards[row] = _hindsight_reward(requests, rules, params, episode, row, device, variant)

            has_choice = False
            while not has_choice and state.next_request[row] < progress.end[row]:
                _serve(requests, rules, params, episode, row, device, variant)
                has_choice = _offer_next_request(requests, rules, params, episode, row)
                device = slowest
                variant = WAIT

            if progress.reward[row] != HINDSIGHT:
                out.rewards[row] = latency_reward(params, total_cost(rules, state, progress, row) - cost_before)

        end_step(state, progress, row, out)
        _write_features(requests, rules, params, episode, row)


@kernel
def start(requests: Requests, rules: Rules, params: EpisodeParams, episode: Episode, row: int) -> None:
    """Write the first observation of an episode."""
    _offer_next_request(requests, rules, params, episode, row)
    _write_features(requests, rules, params, episode, row)


@merged
def _serve(
    requests: Requests, rules: Rules, params: EpisodeParams, episode: Episode, row: int, device: int, variant: int
) -> None:
    """Serve the next request on the device, and use the idle time after it."""
    state, progress, _, guard, _, _ = episode
    request = state.next_request[row]
    first_page = requests.first_page[request]

    stays = device == rules.capacity.size - 1 and not requests.is_write[request]
    serve_guarded(requests, rules, state, guard, row, STAY if stays else device, 0)

    if variant == DEMOTE_FIRST:
        for page in range(first_page + requests.n_pages[request] - 1, first_page - 1, -1):
            touch_last(state.alloc, row, page)

    n_ahead = read_ahead_pages(requests.n_pages[request], READ_AHEAD_MARGINS[variant])
    use_idle_time(requests, rules, state, guard, row, n_ahead, params.reserve)
    record_request(params, state, progress, guard, row)


@kernel
def _offer_next_request(requests: Requests, rules: Rules, params: EpisodeParams, episode: Episode, row: int) -> bool:
    """Record the arrival of the next request, and write its legal actions. Return whether there are several."""
    state, progress, obs, guard, reuse, activity = episode
    slowest = rules.capacity.size - 1

    obs.legal[row, :] = False
    obs.legal[row, slowest * N_VARIANTS + WAIT] = True
    if state.next_request[row] == progress.end[row]:
        return False

    record_activity(requests, rules, state, activity, row, params.slow_read_us)
    record_accesses(requests, state, reuse, row, residence_time(rules, activity, row, params.reserve))

    may_read_ahead = is_sequential_read(requests, state, row)
    may_demote = may_place(requests, rules, state, guard, row, 0)
    has_choice = may_read_ahead
    for device in range(slowest + 1):
        if device == slowest or may_place(requests, rules, state, guard, row, device):
            has_choice |= device < slowest
            legal_variants = obs.legal[row, device * N_VARIANTS : (device + 1) * N_VARIANTS]
            legal_variants[DEMOTE_FIRST] = may_demote
            legal_variants[SHORT_READ_AHEAD] = may_read_ahead
            legal_variants[LONG_READ_AHEAD] = may_read_ahead
            legal_variants[WAIT] = True
    return has_choice


@kernel
def _hindsight_reward(
    requests: Requests, rules: Rules, params: EpisodeParams, episode: Episode, row: int, device: int, variant: int
) -> float:
    """Return what the action gains over the slowest device and waiting, in units of `_unit_us`."""
    state, _, _, _, _, activity = episode
    n_pages = requests.n_pages[state.next_request[row]]
    n_ahead = read_ahead_pages(n_pages, READ_AHEAD_MARGINS[variant])
    gain_us = 0.0

    if device < rules.capacity.size - 1:
        # Pages that are demoted first are gone before most later reads.
        max_age = 0.0 if variant == DEMOTE_FIRST else residence_time(rules, activity, row, params.reserve)
        gain_us += placement_gain_us(requests, rules, params, state, row, device, max_age)
    if device == 0 and variant == DEMOTE_FIRST:
        gain_us += space_value_us(rules, n_pages)
    if n_ahead > 0:
        gain_us += read_ahead_gain_us(requests, rules, state, row, n_ahead)

    return min(max(gain_us / _unit_us(requests, rules, state, row), -MAX_REWARD), MAX_REWARD)


@kernel
def _unit_us(requests: Requests, rules: Rules, state: State, row: int) -> float:
    """Return what is at stake in the next request: its saving on the fastest device, plus its wear there."""
    n_pages = requests.n_pages[state.next_request[row]]
    return max(saving_us(rules, 0, READ, n_pages, False), 1.0) + wear_us(rules, 0, n_pages)


# Features


@kernel
def _write_features(requests: Requests, rules: Rules, params: EpisodeParams, episode: Episode, row: int) -> None:
    """Write the row's features. Those of illegal placements are zero."""
    state, progress, obs, _, reuse, activity = episode
    max_age = residence_time(rules, activity, row, params.reserve)

    write_device_features(requests, rules, params, state, progress, row, obs.bins[row])
    write_activity(activity, row, obs.context[row])
    obs.context[row, RESIDENCE] = encode_log(1.0 + max_age)

    obs.slots[row, REQUEST_SLOT, :] = 0.0
    obs.placements[row, :, :] = 0.0
    obs.slot_bin[row, REQUEST_SLOT] = NO_BIN
    if progress.steps_left[row] <= 0:
        return

    obs.slot_bin[row, REQUEST_SLOT] = state.alloc.bin_of[row, requests.first_page[state.next_request[row]]]
    _write_request(requests, rules, state, row, max_age, obs.slots[row, REQUEST_SLOT])
    obs.slots[row, REQUEST_SLOT, USES] = squash(expected_uses(requests, state, reuse, row, 0), 1.0)

    for placement in range(obs.legal.shape[1]):
        if obs.legal[row, placement]:
            _write_placement(requests, rules, state, row, placement, obs.placements[row, placement])


@merged
def _write_request(requests: Requests, rules: Rules, state: State, row: int, max_age: float, out: FloatArray) -> None:
    request = state.next_request[row]
    first_page = requests.first_page[request]
    n_pages = requests.n_pages[request]
    n_accesses = state.accesses[row, first_page]

    out[IS_WRITE] = requests.is_write[request]
    out[SIZE] = encode_pages(n_pages)
    out[ACCESSES] = squash(float(n_accesses), ACCESS_SCALE)
    out[RECENCY] = encode_recency(state, row, first_page, max_age)
    out[WAS_WRITTEN] = n_accesses > 0 and requests.is_write[state.last_access[row, first_page]]
    out[ON_FASTEST] = 1.0 - count_elsewhere(state.alloc.bin_of, row, first_page, n_pages, 0) / n_pages
    out[IS_SEQUENTIAL] = is_sequential_read(requests, state, row)
    out[IS_LONG_RUN] = out[IS_SEQUENTIAL] > 0.0 and continues_sequential_read(requests, state, row)
    out[WAS_READ_AHEAD] = was_read_ahead(state, row, first_page)
    out[GAP] = squash(next_arrival(requests, rules, state, row) - state.clock[row], IDLE_US)


@merged
def _write_placement(requests: Requests, rules: Rules, state: State, row: int, placement: int, out: FloatArray) -> None:
    device, variant = divmod(placement, N_VARIANTS)
    request = state.next_request[row]
    first_page = requests.first_page[request]
    n_pages = requests.n_pages[request]
    slowest = rules.capacity.size - 1
    unit_us = _unit_us(requests, rules, state, row)

    if device < slowest:
        if requests.is_write[request]:
            gain_us = write_latency_us(requests, rules, state, row, slowest) - wear_us(rules, device, n_pages)
            gain_us -= write_latency_us(requests, rules, state, row, device)
        else:
            n_missing = count_elsewhere(state.alloc.bin_of, row, first_page, n_pages, device)
            gain_us = -wear_us(rules, device, n_missing) - access_us(rules, device, WRITE, n_missing, False)

        out[MOVES_UP] = 1.0
        out[GAIN_NOW] = squash(gain_us, unit_us)
        out[READ_SAVING] = squash(saving_us(rules, device, READ, n_pages, False), unit_us)

    n_ahead = read_ahead_pages(n_pages, READ_AHEAD_MARGINS[variant])
    n_read_ahead = count_elsewhere(state.alloc.bin_of, row, first_page + n_pages, n_ahead, 0)
    out[READ_AHEAD_WEAR] = squash(wear_us(rules, 0, n_read_ahead), unit_us)
    out[READ_AHEAD_SIZE] = encode_pages(n_read_ahead)


MODE = Mode(
    features=FeatureNames(
        slots=SLOT_FEATURES.descriptions,
        bins=DEVICE_FEATURES.descriptions,
        context=CONTEXT_FEATURES.descriptions,
        placements=PLACEMENT_FEATURES.descriptions,
    ),
    n_variants=N_VARIANTS,
    rewards=("latency", "hindsight"),
    uses_idle_time=True,
    start=start,
    step=step,
)

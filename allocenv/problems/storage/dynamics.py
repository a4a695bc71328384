"""One step of the storage environment: carry out the action, reward it, and write the next observation.

The flags `with_migration` and `with_admission` follow from the mode. They are constants at compile time, so that a mode
compiles only the code that it needs.
"""

from collections.abc import Callable

from allocenv.core import BoolArray, IntArray, Outcome
from allocenv.core.resource_state import NO_ITEM
from allocenv.jit import kernel, merged
from allocenv.problems.storage.admission import can_admit, prepare_evictions
from allocenv.problems.storage.candidates import choose_candidates
from allocenv.problems.storage.episode import (
    ADMISSION,
    JOINT,
    MIGRATION,
    N_SEGMENTS,
    PLACEMENT,
    REQUEST_SLOT,
    Episode,
    EpisodeParams,
    Progress,
)
from allocenv.problems.storage.model import STAY, migrate, serve_on_tiers
from allocenv.problems.storage.observation import write_observation
from allocenv.problems.storage.reuse import ReuseCounts, record_accesses
from allocenv.problems.storage.reward import (
    HINDSIGHT,
    LATENCY,
    hindsight_reward,
    illegal_reward,
    latency_reward,
    total_cost,
)
from allocenv.problems.storage.state import State
from allocenv.problems.storage.system import Rules
from allocenv.problems.storage.trace import Requests

NO_WARMUP = -1  # the value of `n_warmup` for an ordinary step

StepKernel = Callable[[Requests, Rules, EpisodeParams, Episode, IntArray, Outcome, int, int, int], None]


def _make_step_kernel(with_migration: bool, with_admission: bool) -> StepKernel:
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
        n_warmup: int,
    ) -> None:
        """Carry out one action in each row, and write the rows' observations. For `n_warmup`, see `act`."""
        state, progress, obs, reuse = episode
        for row in range(lo, hi):
            act(
                requests,
                rules,
                params,
                state,
                progress,
                reuse,
                obs.legal,
                row,
                actions[row, 0],
                actions[row, 1],
                out,
                n_warmup,
                with_migration,
                with_admission,
            )
            write_observation(requests, rules, params, state, progress, obs, reuse, row, with_migration, with_admission)

    return step


_step_with_migration = _make_step_kernel(with_migration=True, with_admission=False)
STEP_KERNELS = {
    PLACEMENT: _make_step_kernel(with_migration=False, with_admission=False),
    MIGRATION: _step_with_migration,
    JOINT: _step_with_migration,
    ADMISSION: _make_step_kernel(with_migration=False, with_admission=True),
}


@merged
def act(
    requests: Requests,
    rules: Rules,
    params: EpisodeParams,
    state: State,
    progress: Progress,
    reuse: ReuseCounts,
    legal: BoolArray,
    row: int,
    slot: int,
    device: int,
    out: Outcome,
    n_warmup: int,
    with_migration: bool,
    with_admission: bool,
) -> None:
    """Carry out the action (slot, device) in one row, and write its outcome. An ended episode ignores actions.

    `legal` is the action mask, [B, S, D]. Unless `n_warmup` is NO_WARMUP, LRU serves that many requests in place of
    the action. A reset uses this to fill the devices, so that no second kernel has to be compiled.
    """
    out.rewards[row] = 0.0
    out.illegal[row] = False
    out.terminated[row] = False

    if progress.steps_left[row] > 0:
        is_warmup = n_warmup != NO_WARMUP
        in_range = 0 <= slot < legal.shape[1] and 0 <= device < legal.shape[2]

        if is_warmup or (in_range and legal[row, slot, device]):
            cost_before = total_cost(state, row)
            if with_admission and params.reward == HINDSIGHT and not is_warmup:
                out.rewards[row] = hindsight_reward(requests, rules, params, state, reuse, row, device)

            # The request slot serves the next request; any other slot migrates a candidate page.
            if slot == REQUEST_SLOT:
                _serve_requests(
                    requests,
                    rules,
                    params,
                    state,
                    progress,
                    reuse,
                    row,
                    device,
                    n_warmup,
                    with_migration,
                    with_admission,
                )
            elif with_migration:
                migrate(requests, rules, state, row, progress.candidates[row, slot - 1], device)
                progress.candidates[row, slot - 1] = NO_ITEM
                progress.moves_left[row] -= 1

            if params.reward == LATENCY:
                out.rewards[row] = latency_reward(params, cost_before, total_cost(state, row))
        else:
            out.rewards[row] = illegal_reward(params, state, row)
            out.illegal[row] = True
            state.n_illegal[row] += 1

        # The episode ends when it runs out of steps or of requests.
        progress.steps_left[row] -= 1
        if state.next_request[row] >= progress.end[row]:
            progress.steps_left[row] = 0
            progress.remaining_slow_only_us[row] = 0.0
            progress.remaining_fast_only_us[row] = 0.0

    out.truncated[row] = progress.steps_left[row] <= 0


@merged
def _serve_requests(
    requests: Requests,
    rules: Rules,
    params: EpisodeParams,
    state: State,
    progress: Progress,
    reuse: ReuseCounts,
    row: int,
    device: int,
    n_warmup: int,
    with_migration: bool,
    with_admission: bool,
) -> None:
    """Serve the next request, or several of them during a warm-up and in `migration` and `admission` modes."""
    first_request = state.next_request[row]
    window_end = progress.end[row]
    latency_before = state.latency[row]
    is_warmup = n_warmup != NO_WARMUP

    # Decide how many requests to serve, and where their pages go.
    n_requests = 1
    target = device
    if is_warmup:
        n_requests = n_warmup
        target = 0
    elif params.mode == MIGRATION:
        n_requests = params.stride
        target = STAY
    elif with_admission and device > 0:
        target = STAY
    end_request = min(first_request + n_requests, window_end)

    n_extra_evictions = 0
    if with_admission and not is_warmup and target == 0:
        n_extra_evictions = prepare_evictions(requests, rules, state, reuse, row)

    # Serve them.
    request = first_request
    while request < end_request:
        progress.remaining_slow_only_us[row] -= params.slow_only_us[request]
        progress.remaining_fast_only_us[row] -= params.fast_only_us[request]
        if with_admission:
            record_accesses(requests, rules, state, reuse, row)
        serve_on_tiers(requests, rules, state, row, target, n_extra_evictions)
        request += 1

        # A request that leaves the agent no choice is served in the same step.
        if with_admission and end_request == request < window_end and not can_admit(requests, rules, state, row):
            end_request += 1
            target = STAY

    # The next request's accesses must be recorded before its features are computed.
    if with_admission and request < requests.first_page.size:
        record_accesses(requests, rules, state, reuse, row)

    # Add their latency to the segment of the window in which they began.
    window_begin = progress.begin[row]
    segment = (first_request - window_begin) * N_SEGMENTS // (window_end - window_begin)
    progress.segment_latency[row, segment] += state.latency[row] - latency_before

    # Refresh the migration candidates every `stride` requests.
    if with_migration:
        progress.candidate_age[row] += end_request - first_request
        if progress.candidate_age[row] >= params.stride or is_warmup:
            choose_candidates(state, progress, row)

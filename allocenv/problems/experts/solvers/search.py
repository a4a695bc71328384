"""Local search for a balanced placement that needs few weight copies.

A greedy descent relieves the hottest GPU step by step. Then some of its changes are undone at random, and the descent
continues from there ("ruin and recreate", Schrimpf et al. 2000), as often as time allows.

The descent minimises a penalty: the sum of the 16th powers of the GPU loads, which is dominated by the hottest GPUs.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.jit import inlined, kernel, merged
from allocenv.jit.random import KernelRng, make_rng, next_bits
from allocenv.problems.experts.balance import align_slots, gpu_of_slots

DEFAULT_ROUNDS = 4  # ruin-and-recreate rounds; a layer of 288 slots takes 5 to 10 ms
DEFAULT_TARGET_IMBALANCE = 1.005  # below this, further copies cost more than they gain
UNDO_ONE_IN = 4  # the ruin step undoes each change with probability 1 / UNDO_ONE_IN
MIN_IMPROVEMENT = 1e-8  # minimum relative decrease in the penalty
TIE_TOLERANCE = 1e-9  # relative; ties go to the first move
NO_SLOT = -1


class SearchState(NamedTuple):
    """One layer during the search. Loads are normalised by the mean GPU load."""

    loads: Array  # [E]
    current: IntArray  # [P]  the expert whose weights each slot holds
    gpu_of: IntArray  # [P]
    rng: KernelRng
    best: IntArray  # [P]  the best placement so far
    placement: IntArray  # [P]  the placement being changed

    # `_recount` derives these from `placement`.
    n_replicas: LongArray  # [E]
    replicas_per_gpu: IntArray  # [E, G]  replicas of each expert on each GPU
    slot_loads: Array  # [P]
    gpu_loads: Array  # [G]


def rebalance(
    loads: Array,
    current: IntArray,
    n_gpus: int,
    max_copies: int,
    start: IntArray | None = None,
    rounds: int = DEFAULT_ROUNDS,
    target_imbalance: float = DEFAULT_TARGET_IMBALANCE,
    seed: int = 0,
) -> IntArray:
    """Return a placement [P] whose hottest GPU is cooler than in `start`, or `start` if the search finds none.

    No step puts an expert on a GPU that already has it.

    Args:
        loads: the token count per expert, [E].
        current: the expert whose weights each slot holds, [P].
        n_gpus: the number of GPUs that share the slots.
        max_copies: the maximum number of slots that may differ from `current`.
        start: the initial placement, which must be within that limit; defaults to `current`.
        rounds: the number of ruin-and-recreate rounds after the first descent.
        target_imbalance: the imbalance (hottest GPU / mean) at which to stop.
        seed: the random seed for the ruin steps.
    """
    if not loads.any():
        return current
    if start is None:
        start = current

    n_experts = len(loads)
    n_slots = len(current)
    state = SearchState(
        loads=loads * n_gpus / loads.sum(),
        current=current.astype(np.int32),
        gpu_of=gpu_of_slots(n_slots, n_gpus).astype(np.int32),
        rng=make_rng(seed),
        best=start.astype(np.int32),
        placement=start.astype(np.int32),
        n_replicas=np.zeros(n_experts, np.int64),
        replicas_per_gpu=np.zeros((n_experts, n_gpus), np.int32),
        slot_loads=np.zeros(n_slots),
        gpu_loads=np.zeros(n_gpus),
    )

    _ruin_and_recreate(state, max_copies, rounds, target_imbalance)
    return align_slots(state.current, state.best, n_gpus)


@kernel
def _ruin_and_recreate(state: SearchState, max_copies: int, rounds: int, target_imbalance: float) -> None:
    """Search from `state.placement`, and leave the result in `state.best`."""
    best_load = _descend(state, max_copies, target_imbalance, _recount(state))

    for _ in range(rounds):
        if best_load <= target_imbalance:
            break
        _ruin(state)
        best_load = _descend(state, max_copies, target_imbalance, best_load)


@merged
def _ruin(state: SearchState) -> None:
    """Return to the best placement, and undo some of its changes at random."""
    for slot in range(len(state.placement)):
        state.placement[slot] = state.best[slot]
    _recount(state)

    for slot in range(len(state.placement)):
        original = state.current[slot]
        has_left_gpu = state.replicas_per_gpu[original, state.gpu_of[slot]] == 0
        if has_left_gpu and next_bits(state.rng) % UNDO_ONE_IN == 0:
            source = 0
            while state.placement[source] != original:
                source += 1
            _copy_expert(state, source, slot)


@kernel
def _descend(state: SearchState, max_copies: int, target_imbalance: float, best_load: float) -> float:
    """Make the best move until none lowers the penalty or the balance is good enough.

    Args:
        best_load: the hottest GPU's load in `state.best`. Any cooler placement found replaces `state.best`.

    Returns:
        The hottest GPU's load in `state.best` afterwards.
    """
    max_load = _recount(state)

    while max_load > target_imbalance:
        source, target = _best_move(state, max_copies)
        if source == NO_SLOT:
            break

        max_load = _copy_expert(state, source, target)
        if max_load < best_load:
            best_load = max_load
            for slot in range(len(state.placement)):
                state.best[slot] = state.placement[slot]

    return best_load


@inlined
def _best_move(state: SearchState, max_copies: int) -> tuple[int, int]:
    """Return the (source, target) move from the hottest GPU that lowers the penalty most, or (NO_SLOT, NO_SLOT)."""
    n_slots = len(state.placement)
    n_gpus = len(state.gpu_loads)
    slots_per_gpu = n_slots // n_gpus

    # Sum the penalty, and find the hottest GPU.
    penalty = 0.0
    hottest = 0
    for gpu in range(n_gpus):
        penalty += _penalty(state.gpu_loads[gpu])
        if state.gpu_loads[gpu] > state.gpu_loads[hottest]:
            hottest = gpu

    # Count the slots that already differ from the current placement; each costs one copy.
    n_changed = 0
    for slot in range(n_slots):
        n_changed += state.placement[slot] != state.current[slot]

    best_penalty = penalty * (1.0 - MIN_IMPROVEMENT)
    best_source = NO_SLOT
    best_target = NO_SLOT

    for source in range(hottest * slots_per_gpu, (hottest + 1) * slots_per_gpu):
        expert = state.placement[source]
        for target in range(n_slots):
            if state.replicas_per_gpu[expert, state.gpu_of[target]] > 0:
                continue

            # An expert's only replica must move to the source slot. Skip moves that need too many copies.
            displaced = state.placement[target]
            is_exchange = state.n_replicas[displaced] == 1
            n_changed_after = n_changed + (expert != state.current[target]) - (displaced != state.current[target])
            if is_exchange:
                n_changed_after += (displaced != state.current[source]) - (expert != state.current[source])
            if n_changed_after > max_copies:
                continue

            if is_exchange:
                new_penalty = _penalty_after_exchange(state, source, target, penalty)
            else:
                new_penalty = _penalty_after_replacement(state, source, target, penalty)

            # Keep the best move; near ties go to the earlier one.
            if new_penalty < best_penalty * (1.0 - TIE_TOLERANCE):
                best_penalty = new_penalty
                best_source = source
                best_target = target

    return best_source, best_target


@merged
def _penalty_after_exchange(state: SearchState, source: int, target: int, penalty: float) -> float:
    """Return the penalty after two slots exchange their experts, or infinity if that cannot help."""
    outgoing = state.slot_loads[source]
    incoming = state.slot_loads[target]
    source_load = state.gpu_loads[state.gpu_of[source]]
    target_load = state.gpu_loads[state.gpu_of[target]]

    # Both GPUs have to end up below the hotter one.
    if incoming >= outgoing or outgoing - incoming >= source_load - target_load:
        return np.inf

    new_penalty = penalty + _penalty(source_load - outgoing + incoming) - _penalty(source_load)
    new_penalty += _penalty(target_load + outgoing - incoming) - _penalty(target_load)
    return new_penalty


@merged
def _penalty_after_replacement(state: SearchState, source: int, target: int, penalty: float) -> float:
    """Return the penalty after a new replica of the source's expert replaces a redundant replica in the target."""
    expert = state.placement[source]
    displaced = state.placement[target]
    target_gpu = state.gpu_of[target]

    copied_load = state.loads[expert] / (state.n_replicas[expert] + 1)
    displaced_load = state.loads[displaced] / (state.n_replicas[displaced] - 1)
    copied_change = copied_load - state.slot_loads[source]
    displaced_change = displaced_load - state.slot_loads[target]

    new_penalty = penalty
    for gpu in range(len(state.gpu_loads)):
        n_copied = state.replicas_per_gpu[expert, gpu]
        n_displaced = state.replicas_per_gpu[displaced, gpu]
        if n_copied + n_displaced > 0:
            load = state.gpu_loads[gpu] + n_copied * copied_change + n_displaced * displaced_change
            if gpu == target_gpu:
                load += copied_load - displaced_load
            new_penalty += _penalty(load) - _penalty(state.gpu_loads[gpu])
    return new_penalty


@merged
def _penalty(load: float) -> float:
    """Return the load to the power of 16."""
    square = load * load
    fourth = square * square
    return fourth * fourth * fourth * fourth


@kernel
def _copy_expert(state: SearchState, source: int, target: int) -> float:
    """Carry out an action as `model.copy_expert` does, and return the load of the hottest GPU."""
    displaced = state.placement[target]
    state.placement[target] = state.placement[source]
    if state.n_replicas[displaced] == 1:
        state.placement[source] = displaced
    return _recount(state)


@kernel
def _recount(state: SearchState) -> float:
    """Recompute the arrays derived from the placement, and return the load of the hottest GPU."""
    n_slots = len(state.placement)
    n_gpus = len(state.gpu_loads)

    for expert in range(len(state.loads)):
        state.n_replicas[expert] = 0
        for gpu in range(n_gpus):
            state.replicas_per_gpu[expert, gpu] = 0
    for slot in range(n_slots):
        state.n_replicas[state.placement[slot]] += 1
        state.replicas_per_gpu[state.placement[slot], state.gpu_of[slot]] += 1

    for gpu in range(n_gpus):
        state.gpu_loads[gpu] = 0.0

    max_load = 0.0
    for slot in range(n_slots):
        state.slot_loads[slot] = state.loads[state.placement[slot]] / state.n_replicas[state.placement[slot]]
        state.gpu_loads[state.gpu_of[slot]] += state.slot_loads[slot]
        max_load = max(max_load, state.gpu_loads[state.gpu_of[slot]])
    return max_load

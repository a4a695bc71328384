"""State, legal actions and transitions of expert placement. Start reading here.

A layer has P slots for replicas of its E experts, divided evenly among G GPUs. An expert's tokens are spread evenly
over its replicas. In `allocenv.core` terms, a replica is an item and a GPU is a bin. Every slot is always full, so
there is no capacity to track, and the state is just the map from slot to expert. The model is plain NumPy.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.problems.experts.balance import gpu_of_slots, replicas_on_gpus, sum_by_gpu


class Layer(NamedTuple):
    """An instance: one mixture-of-experts layer at a rebalance."""

    loads: Array  # [E]  token count per expert
    current: IntArray  # [P]  the expert in each slot before the rebalance
    placement: IntArray  # [P]  the expert in each slot as planned so far


class State(NamedTuple):
    """The state of a batch of B layers."""

    loads: Array  # [B, E]  expert loads, normalised by the mean GPU load
    current: IntArray  # [B, P]  the expert in each slot before the rebalance
    placement: IntArray  # [B, P]  the expert in each slot as planned so far
    n_replicas: LongArray  # [B, E]  replica counts in `placement`
    n_changed: LongArray  # [B]  slots that get new weights
    stopped: BoolArray  # [B]
    steps: LongArray  # [B]


def copy_expert(state: State, row: int, source: int, target: int) -> None:
    """Put the expert of slot `source` into slot `target`. An expert that would lose its only slot moves to `source`."""
    placement = state.placement[row]
    expert = placement[source]
    displaced = placement[target]

    placement[target] = expert
    if state.n_replicas[row, displaced] > 1:
        state.n_replicas[row, displaced] -= 1
        state.n_replicas[row, expert] += 1
    else:
        placement[source] = displaced

    state.n_changed[row] = np.count_nonzero(placement != state.current[row])


def legal_targets(state: State, row: int, sources: LongArray, max_copies: int) -> BoolArray:
    """Return a mask [n, P] of the legal target slots for each source slot in `sources` [n].

    A target must hold a different expert, and at most `max_copies` slots may differ from `current` afterwards.
    """
    placement = state.placement[row]
    current = state.current[row]
    experts = placement[sources, None]
    is_changed = placement != current

    n_changed = state.n_changed[row] - is_changed + (experts != current)  # [n, P]

    # An exchange changes the source slot too.
    is_exchange = state.n_replicas[row, placement] == 1  # [P]
    source_will_differ = placement != current[sources, None]
    n_changed += is_exchange * (source_will_differ.astype(np.int64) - is_changed[sources, None])

    legal: BoolArray = (experts != placement) & (n_changed <= max_copies) & ~state.stopped[row]
    return legal


def slot_loads(state: State, row: int) -> Array:
    """Return the load of the replica in each slot, [P]."""
    replica_loads = state.loads[row] / state.n_replicas[row]
    loads: Array = replica_loads[state.placement[row]]
    return loads


def gpu_loads(state: State, row: int, n_gpus: int) -> Array:
    """Return the load of each GPU, [G]. The mean is 1."""
    return sum_by_gpu(slot_loads(state, row), n_gpus)


def gpu_loads_after(state: State, row: int, source: int, n_gpus: int) -> Array:
    """Return the load of each GPU after copying the expert of slot `source` into each slot, [P, G]."""
    placement = state.placement[row]
    loads = state.loads[row]
    n_replicas = state.n_replicas[row]
    expert = placement[source]
    gpu_of = gpu_of_slots(len(placement), n_gpus)
    replicas_per_gpu = replicas_on_gpus(placement, len(loads), n_gpus)

    # Per-replica loads of the copied and the displaced expert, for each target. An exchange changes neither.
    before = slot_loads(state, row)
    replaces = n_replicas[placement] > 1
    copied_load = np.where(replaces, loads[expert] / (n_replicas[expert] + 1), before[source])
    displaced_load = np.where(replaces, loads[placement] / np.maximum(n_replicas[placement] - 1, 1), before)

    # First update the loads of both experts' existing replicas ...
    after: Array = replicas_per_gpu[expert] * (copied_load - before[source])[:, None]
    after += replicas_per_gpu[placement] * (displaced_load - before)[:, None]
    after += gpu_loads(state, row, n_gpus)

    # ... then change the expert in the target slot and, for an exchange, in the source slot too.
    after[np.arange(len(placement)), gpu_of] += copied_load - displaced_load
    after[:, gpu_of[source]] += np.where(replaces, 0.0, displaced_load - copied_load)
    return after

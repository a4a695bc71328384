"""Search for a placement that needs few copies of weights.

A greedy descent relieves the hottest GPU step by step. Then part of its changes is undone at random and the descent
goes on from there ("ruin and recreate", Schrimpf et al. 2000), as often as there is time for.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.jit import kernel, merged
from allocenv.jit.random import make_rng, next_bits
from allocenv.problems.experts.model import settled

ROUNDS = 4  # of undoing and descending again; a layer of 288 slots takes 5 to 10 ms
ENOUGH = 1.005  # hottest GPU / mean; further copies would cost more than they gain


class Tables(NamedTuple):
    """One layer during the search; loads are in mean loads of a GPU. The last five follow from `expert`."""

    load: Array  # [E]
    before: IntArray  # [P]  expert in each slot, whose weights the GPUs have
    best: IntArray  # [P]
    gpu: IntArray  # [P]
    random: Array  # [1] uint64
    expert: IntArray  # [P]  in each slot
    copies: LongArray  # [E]
    held: IntArray  # [E, G]  copies of the expert on the GPU
    share: Array  # [P]  load of the copy in each slot
    total: Array  # [G]


def rebalance(
    loads: Array,
    held: IntArray,
    gpus: int,
    max_copies: int,
    start: IntArray | None = None,
    rounds: int = ROUNDS,
    enough: float = ENOUGH,
    seed: int = 0,
) -> IntArray:
    """Return a placement [P] with a cooler hottest GPU that gives at most `max_copies` slots other weights.

    It is `start` where there is none. No step puts an expert on a GPU that has it already.

    Args:
        loads: [E], tokens of each expert.
        held: [P], expert in each slot, whose weights the GPUs have.
        start: placement to begin with, within the limit; default: `held`.
        enough: hottest GPU / mean at which to stop.
    """
    if not loads.any():
        return held
    now, before = (held if start is None else start).astype(np.int32), held.astype(np.int32)
    gpu = (np.arange(len(held)) * gpus // len(held)).astype(np.int32)
    copies, on_gpu = np.zeros(len(loads), np.int64), np.zeros((len(loads), gpus), np.int32)
    load, share, total = loads * gpus / loads.sum(), np.zeros(len(held)), np.zeros(gpus)
    tables = Tables(load, before, now.copy(), gpu, make_rng(seed), now, copies, on_gpu, share, total)
    _search(tables, max_copies, rounds, enough)
    return settled(before, tables.best, gpus)


@merged
def _heat(load):
    """Return the load to the power of 16: the sum over all GPUs is nearly that of the hottest ones."""
    square = load * load
    fourth = square * square
    return fourth * fourth * fourth * fourth


@kernel
def _count(t):
    """Update what follows from the expert in each slot; return the load of the hottest GPU."""
    for e in range(len(t.load)):
        t.copies[e] = 0
        for g in range(len(t.total)):
            t.held[e, g] = 0
    for p in range(len(t.expert)):
        t.copies[t.expert[p]] += 1
        t.held[t.expert[p], t.gpu[p]] += 1
    for g in range(len(t.total)):
        t.total[g] = 0.0
    hottest = 0.0
    for p in range(len(t.expert)):
        t.share[p] = t.load[t.expert[p]] / t.copies[t.expert[p]]
        t.total[t.gpu[p]] += t.share[p]
        hottest = max(hottest, t.total[t.gpu[p]])
    return hottest


@kernel
def _copy(t, p, q):
    """Put the expert of slot p into slot q, as `model.copy_expert` does."""
    replaced = t.expert[q]
    t.expert[q] = t.expert[p]
    if t.copies[replaced] == 1:
        t.expert[p] = replaced
    return _count(t)


@kernel
def _descend(t, max_copies, enough, least):
    """Copy or exchange the expert of the hottest GPU that levels the loads most, until none does or it is enough.

    Keeps the placement with the coolest hottest GPU, if it is cooler than `least`, and returns the load of that GPU.
    """
    slots, gpus = len(t.expert), len(t.total)
    per_gpu = slots // gpus
    hottest = _count(t)
    while hottest > enough:
        now, g, changed = 0.0, 0, 0
        for i in range(gpus):
            now += _heat(t.total[i])
            if t.total[i] > t.total[g]:
                g = i
        for p in range(slots):
            changed += t.expert[p] != t.before[p]
        lowest, best_p, best_q = now * (1.0 - 1e-8), -1, -1
        for p in range(g * per_gpu, (g + 1) * per_gpu):
            e = t.expert[p]
            share, new = t.load[e] / t.copies[e], t.load[e] / (t.copies[e] + 1)
            for q in range(slots):
                f, h = t.expert[q], t.gpu[q]
                if t.held[e, h] > 0:
                    continue
                after = changed + (e != t.before[q]) - (f != t.before[q])
                other = t.share[q]
                if t.copies[f] == 1:  # exchange: both GPUs end below the hotter one, or it does not help
                    after += (f != t.before[p]) - (e != t.before[p])
                    if after > max_copies or other >= share or share - other >= t.total[g] - t.total[h]:
                        continue
                    heat = now + _heat(t.total[g] - share + other) - _heat(t.total[g])
                    heat += _heat(t.total[h] + share - other) - _heat(t.total[h])
                else:  # a further copy of e in place of f
                    if after > max_copies:
                        continue
                    rest, heat = t.load[f] / (t.copies[f] - 1), now
                    for i in range(gpus):
                        if i == h or t.held[e, i] + t.held[f, i] > 0:
                            load = t.total[i] + t.held[e, i] * (new - share) + t.held[f, i] * (rest - other)
                            heat += _heat(load + (new - rest if i == h else 0.0)) - _heat(t.total[i])
                if heat < lowest * (1.0 - 1e-9):  # of equal ones the first
                    lowest, best_p, best_q = heat, p, q
        if best_p < 0:
            break
        hottest = _copy(t, best_p, best_q)
        if hottest < least:
            least = hottest
            for p in range(slots):
                t.best[p] = t.expert[p]
    return least


@kernel
def _search(t, max_copies, rounds, enough):
    """Descend; then, from the best placement, undo about a quarter of the changes and descend again."""
    least = _descend(t, max_copies, enough, _count(t))
    for _ in range(rounds):
        if least <= enough:
            break
        for p in range(len(t.expert)):
            t.expert[p] = t.best[p]
        _count(t)
        for p in range(len(t.expert)):
            if t.held[t.before[p], t.gpu[p]] == 0 and next_bits(t.random) % 4 == 0:
                source = 0
                while t.expert[source] != t.before[p]:
                    source += 1
                _copy(t, source, p)
        least = _descend(t, max_copies, enough, least)

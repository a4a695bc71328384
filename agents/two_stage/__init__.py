"""Two-stage agent: chooses a slot, then a placement for it. It is independent of the problem.

Here is what acting takes: the network in NumPy, greedy or sampled decoding, and planning by many trajectories; training
is in `agent.py` and `network.py`. The network gives the same scores as that of `network.py`, but needs no torch, which
spends most of its time between the products of such small matrices. Only what an action changed is encoded again.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, FloatArray, Instance, IntArray, Observation, Problem
from allocenv.core.clock import perf_counter
from allocenv.core.rollout import Batch, Solution, Solver, SolverOptions

CLIP = 8.0  # bound of attention scores before exp: avoids a search for the maximum
FORBIDDEN = -1e9  # logit of masked options
# Multiplications of a product that OpenBLAS still does on the calling thread. It would share larger ones between
# threads, which takes forty times as long when the cores are busy.
MOST_ALONE = 64**3
TRUNK = "trunk"  # a generalist's weights are called trunk/NAME, or PROBLEM/NAME in adapters


class Trees(NamedTuple):
    """Encodings that depend only on a bin and its own slots, of n slots and m bins. Slot fields come first."""

    slots: FloatArray  # [n, D]
    slot_hidden: FloatArray  # [n, D]  before the global view is added
    bins: FloatArray  # [m, D]
    bin_key_value: FloatArray  # [m, 2 D]
    place_bin: FloatArray  # [m, D]  before slot, placement and global view are added


class NumpyNetwork:
    """Copy of the weights of a `TwoStageNetwork`, by the names of its `state_dict`."""

    def __init__(self, weights: Mapping[str, Array]) -> None:
        if "view.0.context" in weights:  # a generalist keeps these columns in its adapters
            weights = {**weights, "view.0.weight": np.hstack([weights["view.0.weight"], weights["view.0.context"]])}
        names = [name.removesuffix(".weight") for name in weights if name.endswith(".weight")]
        self.layers = {name: (weights[f"{name}.weight"].T.copy(), weights[f"{name}.bias"].copy()) for name in names}
        self.queries = weights["queries"].copy()  # [Q, D]
        self.width = self.queries.shape[1]

    def encode_trees(self, slots: FloatArray, bins: FloatArray, owner: IntArray) -> Trees:
        """Encode slots [n, F] and bins [m, G]; owner [n] is the bin that holds each slot, or -1."""
        slot, bin_ = self._mlp("embed_slot", slots), self._mlp("embed_bin", bins)
        held = np.flatnonzero(owner >= 0)
        held = held[np.argsort(owner[held], kind="stable")]  # slots of the same bin are neighbours
        holder = owner[held]
        message = np.zeros_like(bin_)
        if len(held):
            key_value = self._linear("slot_key_value", slot[held])
            query = self._linear("bin_query", bin_)[holder]
            score = np.einsum("nd,nd->n", query, key_value[:, : self.width]) / self.width**0.5
            weight = np.exp(score.clip(-CLIP, CLIP))[:, None]
            count = np.bincount(holder, minlength=len(bins))
            filled = np.flatnonzero(count)
            first = (count.cumsum() - count)[filled]
            total = np.add.reduceat(weight, first)
            message[filled] = np.add.reduceat(key_value[:, self.width :] * weight, first) / total
        bin_ += self._mlp("update_bin", np.concatenate([bin_, message], 1))
        above = np.zeros_like(slot)
        above[held] = bin_[holder]
        slot += self._mlp("update_slot", np.concatenate([slot, above], 1))
        hidden = self._linear("slot_hidden", slot)
        return Trees(slot, hidden, bin_, self._linear("bin_key_value", bin_), self._linear("place_bin", bin_))

    def encode_whole(self, trees: Trees, real: BoolArray, context: FloatArray) -> FloatArray:
        """Return the global view [D] of an instance: its trees, which bins are real [N], and the context [C]."""
        key, value = trees.bin_key_value[:, : self.width], trees.bin_key_value[:, self.width :]
        score = self.queries @ key.T / self.width**0.5  # [Q, N]
        score[:, ~real] = FORBIDDEN
        weight = np.exp(score - score.max(1, keepdims=True))
        views = weight @ value / weight.sum(1, keepdims=True)
        mean = real.astype(np.float32) @ trees.bins / max(int(real.sum()), 1)
        whole: FloatArray = self._mlp("view", np.concatenate([views.ravel(), mean, context])[None])[0]
        return whole

    def slot_logits(self, trees: Trees, whole: FloatArray, mask: BoolArray) -> FloatArray:
        """Return the stage-one logits [S] of an instance under the mask [S]."""
        weight, bias = self.layers["slot_out"]
        view = self._linear("slot_view", whole[None])
        # relu(hidden + view) is max(hidden, -view) + view: one pass over the largest array instead of two
        logits: FloatArray = (np.maximum(trees.slot_hidden, -view) @ weight + (view @ weight + bias))[:, 0]
        logits[~mask] = FORBIDDEN
        return logits

    def placement_logits(
        self, trees: Trees, whole: FloatArray, chosen: int, features: FloatArray, mask: BoolArray
    ) -> FloatArray:
        """Return the stage-two logits [L] of the chosen slot, from placement features [L, P] and mask [L]."""
        logits = np.full(len(mask), FORBIDDEN, np.float32)
        legal = np.flatnonzero(mask)
        about = self._linear("place_features", features[legal])
        about += trees.place_bin[legal // (len(mask) // len(trees.bins))]
        about += self._linear("place_slot", trees.slots[chosen][None]) + self._linear("place_view", whole[None])
        hidden = self._linear("place_mix", np.maximum(about, 0.0, out=about))
        logits[legal] = self._linear("place_out", np.maximum(hidden, 0.0, out=hidden))[:, 0]
        return logits

    def _mlp(self, name: str, x: FloatArray) -> FloatArray:
        hidden = self._linear(f"{name}.0", x)
        return self._linear(f"{name}.2", np.maximum(hidden, 0.0, out=hidden))

    def _linear(self, name: str, x: FloatArray) -> FloatArray:
        """Apply a linear layer to the rows of x [n, I], in blocks that stay on this thread."""
        weight, bias = self.layers[name]
        rows = max(MOST_ALONE // weight.size, 1)
        if len(x) <= rows:
            out: FloatArray = x @ weight
        else:
            whole = len(x) // rows * rows
            out = np.empty((len(x), len(bias)), np.float32)
            np.matmul(x[:whole].reshape(-1, rows, x.shape[1]), weight, out=out[:whole].reshape(-1, rows, len(bias)))
            np.matmul(x[whole:], weight, out=out[whole:])
        out += bias
        return out


N_SLOT_FIELDS = 2  # of Trees
STOP_ABOVE = 0.8


class Memory(NamedTuple):
    """A batch's last observation and what was encoded from it."""

    seen: Observation
    trees: Trees  # of all rows: [B, S, .] and [B, N, .]
    real: BoolArray  # [B, N]  bins that are not padding, i.e. have a feature other than zero


@dataclass
class TwoStagePolicy:
    """Policy that decodes the actions of a two-stage network.

    Without a generator, every choice is the most likely one. With one, row 0 stays greedy and the other rows sample,
    each stage among its `slot_choices` and `placement_choices` most likely options. This is risk-seeking decoding:
    VMR2L (EuroSys 2025, section 4.4) prunes improbable actions by quantiles; simulation is exact, so the best row is
    kept.

    Slots in `barred` [B, S] are not chosen. The policy stops only if that is more likely than `STOP_ABOVE`, or if
    nothing else is legal: the probability of continuing is spread over many slots, and the stop would beat each alone.
    """

    network: NumpyNetwork
    rng: np.random.Generator | None = None
    slot_choices: int = 12
    placement_choices: int = 8
    temperature: float = 1.0
    barred: BoolArray | None = None
    _memory: Memory | None = field(default=None, repr=False)

    def __call__(self, batch: Batch) -> IntArray:
        seen = batch.observe()
        memory = self._memory = self._encoded(seen)
        mask = seen.slot_mask if self.barred is None else seen.slot_mask & ~self.barred
        trees = [Trees(*(encoded[b] for encoded in memory.trees)) for b in range(batch.n)]
        wholes = [self.network.encode_whole(trees[b], memory.real[b], seen.context[b]) for b in range(batch.n)]
        scores = np.stack([self.network.slot_logits(trees[b], wholes[b], mask[b]) for b in range(batch.n)])
        if _has_stop_slot(batch.problem):
            _hold_back(scores, batch.problem.noop_action[0])
        slots = self._pick(scores, self.slot_choices)
        features, legal = batch.placement_features(slots), placements_of(batch, slots)
        logits = [
            self.network.placement_logits(trees[b], wholes[b], slots[b], features[b], legal[b]) for b in range(batch.n)
        ]
        return np.stack([slots, self._pick(np.stack(logits), self.placement_choices)], axis=1)

    def _pick(self, logits: FloatArray, choices: int) -> IntArray:
        """Return the most likely option [B], or a sample of the most likely ones in all rows but the first."""
        picked: IntArray = logits.argmax(1).astype(np.int32)
        if self.rng is not None and len(logits) > 1:
            top = np.argpartition(-logits[1:], min(choices, logits.shape[1]) - 1)[:, :choices]
            odds = np.take_along_axis(logits[1:], top, 1) / self.temperature
            drawn = (odds + self.rng.gumbel(size=odds.shape)).argmax(1)  # a sample of softmax(odds)
            picked[1:] = np.take_along_axis(top, drawn[:, None], 1)[:, 0]
        return picked

    def _encoded(self, seen: Observation) -> Memory:
        """Return the encodings of the observation; what has not changed since the last one is kept."""
        last = self._memory
        if last is None or last.seen.slots.shape != seen.slots.shape or last.seen.bins.shape != seen.bins.shape:
            rows, n_slots, n_bins = *seen.slots.shape[:2], seen.bins.shape[1]
            empty = self.network.encode_trees(seen.slots[0, :0], seen.bins[0, :0], seen.slot_bin[0, :0])
            shapes = [(rows, n_slots if i < N_SLOT_FIELDS else n_bins, each.shape[1]) for i, each in enumerate(empty)]
            trees = Trees(*(np.empty(shape, np.float32) for shape in shapes))
            last = Memory(seen, trees, np.empty((rows, n_bins), np.bool_))
            bins, loose = np.ones((rows, n_bins), np.bool_), seen.slot_bin < 0
        else:
            bins, loose = _changes(last.seen, seen)
        self._encode(last, seen, bins, loose)
        return Memory(seen, last.trees, last.real)

    def _encode(self, memory: Memory, seen: Observation, touched: BoolArray, loose: BoolArray) -> None:
        """Encode the touched bins [B, N], their slots and the loose slots [B, S], as if of one instance."""
        rows, bins = np.nonzero(touched)
        number = np.full((len(touched), touched.shape[1] + 1), -1, np.int32)  # the last column is for loose slots
        number[rows, bins] = np.arange(len(rows), dtype=np.int32)
        owner = np.take_along_axis(number, seen.slot_bin, 1)
        slot_rows, slots = np.nonzero((owner >= 0) | loose)
        if len(rows) + len(slots) == 0:
            return
        new = seen.bins[rows, bins]
        fresh = self.network.encode_trees(seen.slots[slot_rows, slots], new, owner[slot_rows, slots])
        for i, (kept, encoded) in enumerate(zip(memory.trees, fresh, strict=True)):
            kept[(slot_rows, slots) if i < N_SLOT_FIELDS else (rows, bins)] = encoded
        memory.real[rows, bins] = (new != 0).any(1)


def placements_of(batch: Batch, slots: IntArray) -> BoolArray:
    """Return the mask [B, L] of placements that an agent may choose for the slots [B].

    These are the legal ones, but the slot of the stop allows only the stop: an agent that takes back what it began is
    where it was, and could repeat that forever.
    """
    mask = batch.placement_mask(slots)
    if _has_stop_slot(batch.problem):
        slot, placement = batch.problem.noop_action
        stopping = slots == slot
        mask[stopping] = False
        mask[stopping, placement] = True
    return mask


def _has_stop_slot(problem: Problem) -> bool:
    """Return whether the slot of `noop_action` is for stopping, not an item."""
    return problem.slots_persist and type(problem).noop_action is not Problem.noop_action


def _hold_back(scores: FloatArray, stop: int) -> None:
    """Mask the stop in rows of scores [B, S] where it is not more likely than STOP_ABOVE and another slot is legal."""
    weights = np.exp(scores - scores.max(1, keepdims=True))
    odds = weights[:, stop] / weights.sum(1)
    others = (np.delete(scores, stop, 1) > FORBIDDEN).any(1)
    scores[(odds <= STOP_ABOVE) & others, stop] = FORBIDDEN


def _changes(last: Observation, now: Observation) -> tuple[BoolArray, BoolArray]:
    """Return the bins and slots that differ between two observations and must be encoded again.

    Bins [B, N] are those whose tree differs: their own features, those of a slot, or the set of slots they hold. Slots
    [B, S] are those that differ and are in no bin now.
    """
    touched = _rows_that_differ(last.bins, now.bins)
    changed = _rows_that_differ(last.slots, now.slots) | (last.slot_bin != now.slot_bin)
    rows, slots = np.nonzero(changed)
    for holder in (last.slot_bin[rows, slots], now.slot_bin[rows, slots]):
        touched[rows[holder >= 0], holder[holder >= 0]] = True
    return touched, changed & (now.slot_bin < 0)


def _rows_that_differ(a: FloatArray, b: FloatArray) -> BoolArray:
    """Return the mask [B, N] of the rows of features [B, N, F] that differ; fast if few do."""
    differ = np.zeros(a.shape[:2], np.bool_)
    differ.ravel()[np.flatnonzero(a != b) // a.shape[2]] = True
    return differ


STEP_SECONDS, ROW_SECONDS = 4e-4, 4e-4  # of decoding per step and per row, between two checks of the clock
ROWS = 24  # parallel trajectories: enough to share the cost of a step, few enough for the CPU caches


class TwoStageSolver:
    """Solver that decodes until the time is up or `trajectories` have been tried."""

    def __init__(self, network: NumpyNetwork, trajectories: int | None = None, name: str = "two_stage") -> None:
        self.network, self.trajectories, self.name = network, trajectories, name

    def __call__(self, problem: Problem, instance: Instance, options: SolverOptions) -> Solution:
        began = perf_counter()

        def over(rows: int = 1) -> bool:
            return options.stop() or perf_counter(STEP_SECONDS + ROW_SECONDS * rows) - began >= options.seconds

        best = trajectory(self.network, problem, instance, 1, None, over)
        tried = 1
        while not over() and (self.trajectories is None or tried < self.trajectories):
            rows = ROWS if self.trajectories is None else min(ROWS, self.trajectories - tried)
            found = trajectory(self.network, problem, instance, rows, options.rng, partial(over, rows))
            best = min(best, found, key=lambda pair: pair[0])
            tried += rows
        if options.start is not None and options.start.objective <= best[0]:
            return options.start
        return Solution(best[1], best[0], found_by=self.name, seconds=perf_counter() - began)


class GuidedSolver:
    """Search that starts from the network's greedy trajectory."""

    def __init__(self, network: NumpyNetwork, search: Solver, name: str = "two_stage_guided") -> None:
        self.first, self.search = TwoStageSolver(network, 1, name), search

    def __call__(self, problem: Problem, instance: Instance, options: SolverOptions) -> Solution:
        began = perf_counter()
        guess = self.first(problem, instance, options)
        left = options.seconds - (perf_counter() - began)
        return self.search(problem, instance, options._replace(seconds=left, start=guess)) if left > 0 else guess


def trajectory(
    network: NumpyNetwork,
    problem: Problem,
    instance: Instance,
    rows: int,
    rng: np.random.Generator | None,
    over: Callable[[], bool],
) -> tuple[float, IntArray]:
    """Decode `rows` trajectories in parallel; return the lowest objective reached and the actions up to it.

    If slots persist, no item is acted on twice: the choice depends only on the state and would go in circles.
    """
    batch = Batch(problem, rows)
    batch.load([instance] * rows)
    policy = TwoStagePolicy(network, rng)
    done = np.zeros((rows, problem.sizes.slots), np.bool_)  # acted on
    if problem.slots_persist:
        policy.barred = done
    costs, actions = [batch.costs()], []
    ended = np.zeros(rows, np.bool_)
    while not ended.all() and not over():
        chosen = policy(batch)
        chosen[ended] = problem.noop_action
        outcome = batch.step(chosen)
        ended |= outcome.terminated | outcome.truncated
        done[np.arange(rows), chosen[:, 0]] = True
        done[:, problem.noop_action[0]] = False
        actions.append(chosen)
        costs.append(np.where(outcome.illegal, np.inf, batch.costs()))
    table: Array = np.array(costs)  # [steps + 1, rows]
    length, row = np.unravel_index(int(table.argmin()), table.shape)
    taken = np.array(actions, np.int32).reshape(len(actions), rows, 2)[:length, row]
    return float(table[length, row]), taken

"""Predictor of the value of a page on the fastest device, learned online from the next accesses of pages.

A place there has a rent, as in Whittle's index for restless bandits (1988). A page saves its share of the time that
its next request saves, minus the rent until then. To this its value after that access is added, limited to a multiple
of the cost of moving up at that time, since a page that is not there can still move up then. A page that is not
accessed for a while is worth its value after that time, or nothing, as it may be evicted. The values are learned from
these labels (temporal differences; Sutton 1988) for several rents and limits, by one perceptron with both as inputs.
"""

from math import exp, log1p
from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.jit import inlined, kernel
from allocenv.jit.random import next_bits
from allocenv.problems.storage.solvers.learner import adam, backward, forward, training_arrays

FEATURES = (
    "time since the last access, log",
    "accesses lately: half of them within a tenth of the fast capacity, log",
    "the same within one capacity",
    "the same within six",
    "the same within thirty",
    "accesses lately of its 16 neighbours, log",
    "of its 256 neighbours, log",
    "time between the last two accesses, log",
    "between the two before, log",
    "the last access was a write",
    "pages of the last request, log",
    "the last request went on where the one before ended",
    "all accesses, log",
    "of the accesses lately of its 16 neighbours, share to pages accessed before within six capacities",
    "the same of its 256 neighbours",
    "the same of the last accesses of all pages",
    "the rent of a place on the fastest device, log",
    "the bound of what a page is worth after its next access, log",
)
SPANS = (0.1, 1.0, 6.0, 30.0)  # time constants of the counters, in capacities of the fastest device
NEAR, FAR = 4, 8  # bits: neighbours are pages whose numbers differ only in these low bits
NO_INTERVAL = 1 << 24
DOUBT = 0.5  # prior weight, in accesses, of the larger region's share


class History(NamedTuple):
    """Access history as arrays over pages and regions."""

    spans: Annotated[Array, "4"]
    clock: Annotated[LongArray, "1"]  # page accesses so far
    last: Annotated[LongArray, "M"]  # clock of the last access, or -NO_INTERVAL
    ever: Annotated[LongArray, "M"]  # accesses
    lately: Annotated[Array, "M 4"]  # decayed counters at the last access
    trait: Annotated[Array, "M 5"]  # intervals, write, size, sequential: used directly as features
    near: Annotated[Array, "N"]  # decayed counter of the region
    near_again: Annotated[Array, "N"]  # accesses among these to pages accessed before within the third span
    near_last: Annotated[LongArray, "N"]
    far: Annotated[Array, "R"]
    far_again: Annotated[Array, "R"]
    far_last: Annotated[LongArray, "R"]
    again: Annotated[Array, "2"]  # the same two counters of all pages, over the first span


def empty_history(pages: int, capacity: int) -> History:
    """Return a history without accesses."""
    history = allocate_arrays(History, M=pages, N=(pages >> NEAR) + 1, R=(pages >> FAR) + 1)
    history.spans[:] = np.array(SPANS) * capacity
    history.last[:] = -NO_INTERVAL
    history.trait[:, :2] = np.log1p(NO_INTERVAL) / 16
    return history


@inlined
def record(h, first, n, write, sequential):
    """Record a request and advance the clock by its pages."""
    h.clock[0] += n
    now = h.clock[0]
    size = log1p(n) / 6
    for page in range(first, first + n):
        age = now - h.last[page]
        for i in range(h.spans.size):
            h.lately[page, i] = h.lately[page, i] * exp(-age / h.spans[i]) + 1.0
        trait = h.trait[page]
        trait[1] = trait[0]
        trait[0] = log1p(min(age, NO_INTERVAL)) / 16
        trait[2] = write
        trait[3] = size
        trait[4] = sequential
        h.last[page] = now
        h.ever[page] += 1
        again = 1.0 if age < h.spans[2] else 0.0
        _count(h.near, h.near_again, h.near_last, page >> NEAR, again, now, h.spans[1])
        _count(h.far, h.far_again, h.far_last, page >> FAR, again, now, h.spans[1])
        h.again[0] += 1.0 - h.again[0] / max(h.spans[0], 1.0)
        h.again[1] += again - h.again[1] / max(h.spans[0], 1.0)


@inlined
def _count(all_, again_, last, r, again, now, span):
    """Count an access to region r; `again`: the page was accessed before."""
    kept = exp(-(now - last[r]) / span)
    all_[r] = all_[r] * kept + 1.0
    again_[r] = again_[r] * kept + again
    last[r] = now


@inlined
def describe(h, page, view, out):
    """Write the current features of a page, and those of a view of its value."""
    now = h.clock[0]
    age = now - h.last[page]
    out[0] = log1p(age) / 12
    for i in range(h.spans.size):
        out[1 + i] = log1p(h.lately[page, i] * exp(-age / h.spans[i])) / 2
    span = h.spans[1]
    r = page >> NEAR
    out[5] = log1p(h.near[r] * exp(-(now - h.near_last[r]) / span)) / 4
    r = page >> FAR
    out[6] = log1p(h.far[r] * exp(-(now - h.far_last[r]) / span)) / 6
    for i in range(5):
        out[7 + i] = h.trait[page, i]
    out[12] = log1p(h.ever[page]) / 4
    out[15] = h.again[1] / max(h.again[0], 1.0)
    r = page >> FAR
    out[14] = (h.far_again[r] + DOUBT * out[15]) / (h.far[r] + DOUBT)
    r = page >> NEAR
    out[13] = (h.near_again[r] + DOUBT * out[14]) / (h.near[r] + DOUBT)
    out[16], out[17] = view[0], view[1]


HIDDEN = (24, 24)
VIEWS = (  # on the value of a place: (rent, bound)
    # rent: for as many page accesses as there are places, in savings of one access
    # bound: largest value of a page after its next access, in units of the cost that the most cautious rule requires
    (0.05, 2.0),
    (0.2, 2.0),
    (0.2, 0.5),  # tight bound: more precise near the decision threshold, coarser for frequently used pages
)
HORIZON = 12.0  # in capacities of the fastest device, counted in page accesses
DELAY = 1.5  # the same unit: delay until a sample is labelled
BATCH = 64
LEARNING_RATE = 2e-3
AVERAGED = 0.005  # weight of the newest weights in the average
SLOWEST = 0.1  # final fraction of the learning rate
QUEUE = 1 << 16  # maximum samples waiting for a label
MEMORY = 1 << 16  # maximum labelled samples kept
STALE = 0.25  # a value is predicted again once the page's age has grown by this fraction
LONG_AGO = -2 * NO_INTERVAL
READY = 2_000  # labelled samples before the predictor is used


class Predictor(NamedTuple):
    """Network, samples waiting for their label, and labelled samples to learn from."""

    horizon: float  # page accesses after which an eviction that is then due has weight 1/e
    delay: float  # page accesses until a sample is labelled
    unit: float  # microseconds that correspond to a value of 1
    sizes: LongArray
    training: Array  # weights being trained
    acting: Array  # their moving average, used for predictions
    gradient: Array
    mean: Array
    square: Array
    steps: Annotated[LongArray, "1"]
    z: Array
    h: Array
    delta: Array
    rent: Annotated[Array, "V"]  # microseconds that a place costs per page access
    most: Annotated[Array, "V"]  # limit on a page's value after its next access, in multiples of the cost of moving up
    seen_as: Annotated[Array, "V 2"]  # rent and bound as features
    waiting: Annotated[Array, "Q F"]
    waiting_page: Annotated[LongArray, "Q"]
    waiting_since: Annotated[LongArray, "Q"]
    waiting_view: Annotated[LongArray, "Q"]  # which view
    waiting_label: Annotated[Array, "Q"]  # label, or NaN until the page is accessed again
    waiting_next: Annotated[LongArray, "Q"]  # an older sample of the same page, or -1
    newest: Annotated[LongArray, "M"]  # newest sample of each page since its last access, or -1
    queue: Annotated[LongArray, "2"]  # total samples added and removed
    samples: Annotated[Array, "R F"]
    labels: Annotated[Array, "R"]
    known: Annotated[LongArray, "1"]  # total samples labelled
    value: Annotated[Array, "V M"]  # the last prediction for each page, microseconds
    valued_at: Annotated[LongArray, "V M"]  # when it was made, or LONG_AGO


def new_predictor(
    pages: int, capacity: int, unit: float, asked: float, rng: np.random.Generator, views: int = len(VIEWS)
) -> Predictor:
    """Return an untrained predictor.

    Args:
        pages: pages of the trace.
        capacity: pages of the fastest device.
        unit: microseconds that one access saves.
        asked: multiple of the cost of moving up that the most cautious rule requires.
        rng: generator of the initial weights.
        views: number of `VIEWS` that are learned, from the first one on.
    """
    rents, bounds = np.array(VIEWS[:views]).T
    network = training_arrays(np.array([len(FEATURES), *HIDDEN, 1], np.int64), rng)
    predictor = allocate_arrays(Predictor, V=views, M=pages, F=len(FEATURES), Q=QUEUE, R=MEMORY)._replace(
        **{**network, "acting": network["training"].copy()},
        horizon=HORIZON * capacity,
        delay=DELAY * capacity,
        unit=unit,
        rent=rents * unit / capacity,
        most=bounds * asked,
        seen_as=np.log(VIEWS[:views]) / 4,
    )
    forget_waiting(predictor)
    return predictor


def forget_waiting(p: Predictor) -> None:
    """Drop the samples waiting for a label, since the clock restarts; what was learned stays."""
    p.queue[:] = 0
    p.newest[:] = -1
    p.valued_at[:] = LONG_AGO


@inlined
def ready(p):
    """Return whether enough samples have been labelled to use the predictor."""
    return p.known[0] >= READY


@kernel
def predict(p, history, page, v):
    """Predict the current value of a page in view v, in microseconds."""
    describe(history, page, p.seen_as[v], p.h)
    forward(p.sizes, p.acting, p.z, p.h)
    return p.unit * p.h[p.h.size - 1]


@inlined
def value_of(p, history, page, v):
    """Return the value of a page, with a new prediction if it has aged much since the last one."""
    now = history.clock[0]
    then = p.valued_at[v, page]
    if then < history.last[page] or (now - then) > STALE * (then - history.last[page] + 1):
        p.value[v, page] = predict(p, history, page, v)
        p.valued_at[v, page] = now
    return p.value[v, page]


@kernel
def label_request(p, history, first, n, saving, cost):
    """Label the waiting samples of a request's pages.

    Args:
        p, history: predictor and access history.
        first, n: pages of the request.
        saving: microseconds that the request saves on the fastest device.
        cost: microseconds that moving its pages there costs.
    """
    for page in range(first, first + n):
        i = p.newest[page]
        while i >= 0:
            v = p.waiting_view[i]
            worth = saving / n - p.rent[v] * (history.clock[0] - p.waiting_since[i])
            if ready(p):
                worth += min(max(value_of(p, history, page, v), 0.0), max(p.most[v] * cost, cost) / n)
            p.waiting_label[i] = worth / p.unit
            i = p.waiting_next[i]
        p.newest[page] = -1


@inlined
def is_due(p, history):
    """Return whether two more samples are due; the rate is such that they fill half of the queue."""
    if p.queue[0] - p.queue[1] + 2 > p.waiting_page.size:
        return False
    newest = p.waiting_since[(p.queue[0] - 1) % p.waiting_page.size]
    return p.queue[0] == 0 or (history.clock[0] - newest) * p.waiting_page.size > 4 * p.delay


@kernel
def put_sample(p, history, page, v):
    """Store the current features of a page, to learn its value in view v. The caller must have checked `is_due`."""
    i = p.queue[0] % p.waiting_page.size
    describe(history, page, p.seen_as[v], p.waiting[i])
    p.waiting_view[i] = v
    p.waiting_page[i] = page
    p.waiting_since[i] = history.clock[0]
    p.waiting_label[i] = np.nan
    p.waiting_next[i] = p.newest[page]
    p.newest[page] = i
    p.queue[0] += 1


@kernel
def label_samples(p, history):
    """Label the samples that have waited long enough."""
    while p.queue[1] < p.queue[0]:
        i = p.queue[1] % p.waiting_page.size
        if history.clock[0] - p.waiting_since[i] < p.delay:
            break
        j = p.known[0] % p.labels.size
        for f in range(p.samples.shape[1]):
            p.samples[j, f] = p.waiting[i, f]
        p.labels[j] = p.waiting_label[i]
        if np.isnan(p.labels[j]):
            page, v = p.waiting_page[i], p.waiting_view[i]
            _withdraw(p, page, i)
            left = max(value_of(p, history, page, v), 0.0) if ready(p) else 0.0
            p.labels[j] = (left - p.rent[v] * (history.clock[0] - p.waiting_since[i])) / p.unit
        p.known[0] += 1
        p.queue[1] += 1


@inlined
def _withdraw(p, page, i):
    """Remove sample i, the oldest of its page, from the page's list of waiting samples."""
    k = p.newest[page]
    if k == i:
        p.newest[page] = -1
        return
    while p.waiting_next[k] != i:
        k = p.waiting_next[k]
    p.waiting_next[k] = -1


@kernel
def learn(p, random):
    """Take one step of Adam on a batch of labelled samples."""
    n = min(p.known[0], p.labels.size)
    out = p.h.size - 1
    for _ in range(BATCH):
        i = next_bits(random) % n
        for f in range(p.samples.shape[1]):
            p.h[f] = p.z[f] = p.samples[i, f]
        forward(p.sizes, p.training, p.z, p.h)
        slope = p.h[out] - p.labels[i]
        p.delta[out] = min(max(slope, -20.0), 20.0) / BATCH
        backward(p.sizes, p.training, p.z, p.h, p.delta, p.gradient, 0, 1)
    rate = LEARNING_RATE * max(SLOWEST, 1.0 / (1.0 + p.steps[0] / 2_000.0))
    adam(p.training, p.gradient, p.mean, p.square, p.steps, rate)
    share = max(AVERAGED, 1.0 / (1.0 + p.steps[0] / 10.0))
    for i in range(p.training.size):
        p.acting[i] += share * (p.training[i] - p.acting[i])

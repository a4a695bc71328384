"""Foresight: our agent for hybrid storage, as a Replayer.

It learns online how much time pages will save. It runs learned rules of different boldness and strong simple rules
in shadows (simulations of the same devices beside the real ones), and follows the rule that did best recently,
including the value of the pages that its devices hold. If the learned rules trail, it acts as selective LRU.

A learned rule admits a request if its pages will save more than the cost of moving, times `caution`, plus what the
evicted pages would have saved. Requests wait for their slowest page, so the missing pages of an extent are worth what
the whole extent saves once they arrive. Neighbouring pages are evicted by one I/O, so a place costs much less if a run
of them leaves. Of the runs around some random pages of the device, the one with the lowest cost per place is evicted:
the moves plus the time that its pages would have saved.

Ideas: an index by the rent of a place (Whittle 1988), relaxed Belady by learning (LRB, Song et al., NSDI 2020),
sampled eviction (Redis), cleaning by cost and benefit (Rosenblum and Ousterhout, SOSP 1991), shadow simulation
(Waldspurger et al., USENIX ATC 2017). Values are in time saved instead of hits.
"""

from math import exp, inf, isnan, sqrt
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.core.resource_state import NO_ITEM, touch_last
from allocenv.jit import inlined, kernel
from allocenv.jit.random import make_rng, next_bits
from allocenv.problems.storage.admission import (
    access_us,
    coming_us,
    eviction_us,
    place_us,
    saving_of_a_read,
    saving_us,
    steepest,
)
from allocenv.problems.storage.devices import READ, WRITE
from allocenv.problems.storage.model import STAY, serve
from allocenv.problems.storage.simulation import Simulation
from allocenv.problems.storage.solvers.foresight_values import (
    VIEWS,
    empty_history,
    forget_waiting,
    is_due,
    label_request,
    label_samples,
    learn,
    new_predictor,
    put_sample,
    ready,
    record,
    value_of,
)
from allocenv.problems.storage.state import empty_state, reset_state
from allocenv.problems.storage.system import CHARGED, FREE, Rules, System
from allocenv.problems.storage.trace import Trace

SAMPLED = 16  # pages around which candidate runs are built
TRIES = 64  # maximum random pages tried for each of them
LONGEST = 32  # maximum pages of a run
NEWEST = 0.02  # weight of the newest run in the price of a place
LOOK_EVERY = 8  # requests for a free place between two updates of the price


class Protected(NamedTuple):
    """Pages that must not be evicted now: the request's own, and those already chosen."""

    decisions: LongArray  # [1]  so far
    latest: LongArray  # [M]  last decision that protected each page


def none_protected(pages: int) -> Protected:
    """Return the state before the first decision."""
    return Protected(np.zeros(1, np.int64), np.zeros(pages, np.int64))


@inlined
def protect_request(protected, first, n):
    """Begin a decision about a request and protect its pages."""
    protected.decisions[0] += 1
    protected.latest[first : first + n] = protected.decisions[0]


def new_price(rules: Rules) -> Array:
    """Return the initial price of a place on each device: [D - 1, 2].

    The price is the recent cost per page of the moves, and of the time that evicted pages would have saved.
    """
    price = np.zeros((len(rules.capacity) - 1, 2))
    price[:, 0] = [eviction_us(rules, device, 1) for device in range(len(price))]
    return price


@inlined
def fills_soon(rules, s, b, device, horizon, clock):
    """Return the weight of an eviction that is due once the device is full: 1 if it is full now, less the later it is.

    The device is assumed to fill at its average rate over the `clock` page accesses so far.
    """
    used = s.alloc.used[b, 0, device]
    return exp(-(rules.capacity[device] - used) * clock / max(used, 1) / horizon)


@inlined
def look_at_price(x, rules, s, b, caution, view, p, history, device, protected, price, random):
    """Update the price of a place from time to time."""
    if next_bits(random) % LOOK_EVERY == 0 and s.alloc.used[b, 0, device] > 0:
        begin, end, lost = cheapest_run(x, rules, s, b, caution, view, p, history, device, protected, random)
        if end > begin:
            remember_price(rules, price, device, end - begin, lost)


@inlined
def remember_price(rules, price, device, n, lost):
    """Update the price with a run of n pages that would have saved `lost` microseconds."""
    price[device, 0] += NEWEST * (eviction_us(rules, device, n) / n - price[device, 0])
    price[device, 1] += NEWEST * (lost / n - price[device, 1])


@kernel
def cheapest_run(x, rules, s, b, caution, view, p, history, device, protected, random):
    """Return the run with the lowest cost per place among those around some random pages of the device.

    Returns:
        Its first page, the page after its last, and the time that its pages would save. Empty if none was found. The
        run contains no page that is `protected`.
    """
    best, begin, end, lost = inf, 0, 0, 0.0
    pages = s.accesses.shape[1]
    found = 0
    for _ in range(SAMPLED * TRIES):
        page = (next_bits(random) >> 5) % pages
        if s.alloc.bin_of[b, page] != device or protected.latest[page] == protected.decisions[0]:
            continue
        front, back, value = _run_around(x, rules, s, b, page, view, p, history, device, protected)
        each = (min(caution, 1.0) * eviction_us(rules, device, back - front) + value) / (back - front)
        if each < best:
            best, begin, end, lost = each, front, back, value
        found += 1
        if found == SAMPLED:
            break
    return begin, end, max(lost, 0.0)


@inlined
def _run_around(x, rules, s, b, page, view, p, history, device, protected):
    """Return the run around a page, extended while each neighbour lowers the cost per place, and what it would save."""
    begin, end = page, page + 1
    value = value_of(p, history, page, view)
    further = 0.0 if rules.accounting == FREE else eviction_us(rules, device, 2) - eviction_us(rules, device, 1)
    total = value + (0.0 if rules.accounting == FREE else eviction_us(rules, device, 1))
    while end - begin < LONGEST:
        left = right = inf
        if begin > 0 and _leaves_with(x, s, b, begin - 1, begin, device, protected):
            left = max(value_of(p, history, begin - 1, view), 0.0)
        if end < s.accesses.shape[1] and _leaves_with(x, s, b, end, end - 1, device, protected):
            right = max(value_of(p, history, end, view), 0.0)
        if (further + min(left, right)) * (end - begin) >= total:
            break
        total += further + min(left, right)
        value += min(left, right)
        if left <= right:
            begin -= 1
        else:
            end += 1
    return begin, end, value


@inlined
def _leaves_with(x, s, b, page, beside, device, protected):
    """Return whether a page may be evicted by the same I/O as its neighbour; pages that are `protected` may not."""
    if s.alloc.bin_of[b, page] != device or protected.latest[page] == protected.decisions[0]:
        return False
    return abs(x.address[page] - x.address[beside]) == 1


FORESEE, SELECT = 0, 1
BOLD = 0.3  # lowest caution


class Rule(NamedTuple):
    """Parameters of one rule."""

    kind: int
    caution: float  # FORESEE: factor on the cost of moving
    hits: int  # SELECT: required earlier accesses of the request's first page
    probability: float  # SELECT
    handicap: float = 1.0  # factor on its latency when rules are compared
    view: int = 0  # FORESEE: index in `VIEWS`


class RuleArrays(NamedTuple):
    """Parameters of E rules as arrays."""

    kind: LongArray  # [E]
    caution: Array  # [E]
    hits: LongArray  # [E]
    probability: Array  # [E]
    handicap: Array  # [E]
    viewed: LongArray  # [E]


# Simple rules must be clearly better: they do badly with the pages that other rules left on the device, and vice versa.
RULES = (
    Rule(SELECT, 0.0, 0, 0.05, 1.02),
    Rule(SELECT, 0.0, 0, 0.0, 1.02),
    Rule(SELECT, 0.0, 2, 1.0, 1.02),
    Rule(SELECT, 0.0, 4, 1.0, 1.02),
    Rule(SELECT, 0.0, 16, 1.0, 1.02),
    Rule(FORESEE, BOLD, 0, 0.0),
    *(Rule(FORESEE, caution, 0, 0.0, view=view) for view in range(len(VIEWS)) for caution in (0.6, 1.1, 2.0)),
)

IF_FREE = (Rule(SELECT, 0.0, 0, 1.0),)  # LRU, first in the list if moves are free; otherwise it moves too much


def arrays_of(rules: tuple[Rule, ...]) -> RuleArrays:
    """Return the rules as arrays for kernels."""
    return RuleArrays(*(np.array(column) for column in zip(*rules, strict=True)))


@kernel
def foresee(x, rules, s, b, caution, view, p, history, target, price, protected, room, random):
    """Return whether the next request should move to the target device.

    If so, the pages to evict are put at the end of the device's list, and room[0] is how many more of them leave than
    the request needs; the request is charged only for those it needs. Updates the `price` of a place.
    """
    t = s.next_request[b]
    first, n, op = x.first_page[t], x.n_pages[t], WRITE if x.is_write[t] else READ
    slowest = rules.capacity.size - 1
    whole = saving_us(rules, 0, op, n, False)
    ratio = saving_us(rules, target, op, n, False) / whole if whole > 0.0 else 0.0
    worth, missing = 0.0, 0
    for k in range(n):
        worth += value_of(p, history, first + k, view)
        missing += s.alloc.bin_of[b, first + k] > target
    now, then = _times(rules, s, b, first, n, op, target, missing)
    gain = worth * (now - then) / whole if whole > 0.0 else 0.0
    room[0] = 0
    if missing == 0 or n > rules.capacity[target]:
        return False
    priced = 0.0 if rules.accounting == FREE else caution
    cost = access_us(rules, target, WRITE, missing, False)
    if op == WRITE:  # the write goes to the target instead of the slowest device
        cost -= access_us(rules, slowest, WRITE, missing, False)
    protect_request(protected, first, n)
    short = max(missing - (rules.capacity[target] - s.alloc.used[b, 0, target]), 0)
    if short < missing:  # no eviction is needed for these pages now, but one will be later
        look_at_price(x, rules, s, b, priced, view, p, history, target, protected, price, random)
        due = (missing - short) * fills_soon(rules, s, b, target, p.horizon, history.clock[0])
        cost += due * place_us(rules, price, target, missing)
        gain -= due * price[target, 1] * ratio
    leaving = 0
    while leaving < short and gain > priced * cost:
        begin, end, lost = cheapest_run(x, rules, s, b, priced, view, p, history, target, protected, random)
        if begin == end:
            return False
        length = end - begin
        remember_price(rules, price, target, length, lost)
        share = min(length, short - leaving) / length
        cost += share * eviction_us(rules, target, length)
        gain -= share * lost * ratio
        for page in range(end - 1, begin - 1, -1):
            touch_last(s.alloc, b, page)
            protected.latest[page] = protected.decisions[0]
        leaving += length
    room[0] = leaving - short
    return gain > priced * cost


@inlined
def _times(rules, s, b, first, n, op, target, missing):
    """Return the time of such a request with its pages in place, and after moving pages up to the target."""
    now, then = 0.0, 0.0
    for device in range(rules.capacity.size):
        here = 0
        for k in range(n):
            here += s.alloc.bin_of[b, first + k] == device
        if here > 0:
            now = max(now, access_us(rules, device, op, here, False))
        if device == target:
            here += missing
        if here > 0 and device <= target:
            then = max(then, access_us(rules, device, op, here, False))
    return now, then


@inlined
def selects(x, s, b, hits, probability, draw):
    """Return whether selective LRU admits the next request; `draw` is uniform in [0, 1)."""
    return draw < probability and s.accesses[b, x.first_page[s.next_request[b]]] >= hits


TEACH_EVERY = 16  # requests between two learning steps ...
EAGER_EVERY, EAGER_STEPS = 2, 8_000  # ... and during the first steps
LONGER = 10.0  # factor on the memory for detecting small differences
CHANCE = 2.3  # relative advantage that another rule needs to take over, times the root of the requests compared
SIZE_MEMORY = 1_000.0  # requests over which the mean request size is taken
FALLBACK = 0  # the rule used in place of predictive ones until the predictor is ready


class LoopState(NamedTuple):
    """State of the main loop."""

    memory: float  # requests over which rules are compared
    every: int  # requests between two comparisons of the rules
    protected: Protected  # pages that must not be evicted now
    room: LongArray  # [1]
    after: LongArray  # [1]  address after the last request
    following: LongArray  # [1]  index of the rule in use
    score: Array  # [2, E]  decayed sums of latencies minus growth in asset value, over short and long memory
    spent: Array  # [2]  the same sums of latencies of the real run
    served: LongArray  # [1]  requests so far
    size: Array  # [1]  recent mean pages of a request
    price: Array  # [E, D - 1, 2]  cost of a place under each rule, see `new_price`
    asset: Array  # [E]  value of the pages held in a rule's shadow at the last comparison, microseconds; or NaN


@inlined
def _choose(x, rules, s, b, set_, e, p, history, m, draw, random):
    """Return the target of rule e for row b.

    Pages to evict are put last in the device's list; `m.room` is how many more of them leave than needed.
    """
    m.room[0] = 0
    kind = set_.kind[e]
    if kind == FORESEE and ready(p):
        for device in range(rules.capacity.size - 1):
            caution, view, price = set_.caution[e], set_.viewed[e], m.price[e]
            if foresee(x, rules, s, b, caution, view, p, history, device, price, m.protected, m.room, random):
                return device
        return STAY
    rule = FALLBACK if kind == FORESEE else e
    return 0 if selects(x, s, b, set_.hits[rule], set_.probability[rule], draw) else STAY


@kernel
def replay_foresight(x, rules, s, shadow, set_, p, history, m, random, latency, n):
    """Serve the next n requests in row 0 of `s`; row e of `shadow` simulates rule e alone."""
    for i in range(n):
        t = s.next_request[0]
        first, pages, op = x.first_page[t], x.n_pages[t], WRITE if x.is_write[t] else READ
        sequential = x.address[first] == m.after[0]
        m.after[0] = x.address[first] + pages
        m.size[0] += (pages - m.size[0]) / SIZE_MEMORY
        record(history, first, pages, x.is_write[t], sequential)
        label_request(
            p,
            history,
            first,
            pages,
            saving_us(rules, 0, op, pages, sequential),
            coming_us(rules, op, pages, m.price[m.following[0]]),
        )
        if is_due(p, history):
            put_sample(p, history, first + next_bits(random) % pages, next_bits(random) % p.rent.size)
            put_sample(p, history, _some_page(shadow, m, history, random), next_bits(random) % p.rent.size)
        if m.served[0] % (EAGER_EVERY if p.steps[0] < EAGER_STEPS else TEACH_EVERY) == 0:
            label_samples(p, history)
            if ready(p):
                learn(p, random)
        draw = (next_bits(random) >> 10) * (1.0 / (1 << 53))
        for e in range(set_.kind.size):
            target = _choose(x, rules, shadow, e, set_, e, p, history, m, draw, random)
            spent = serve(x, rules, shadow, e, target, m.room[0])
            _add(m, m.score[:, e], spent)
        target = _choose(x, rules, s, 0, set_, m.following[0], p, history, m, draw, random)
        latency[i] = serve(x, rules, s, 0, target, m.room[0])
        _add(m, m.spent, latency[i])
        m.served[0] += 1
        if m.served[0] % m.every == 0:
            if ready(p):
                _appraise(rules, shadow, p, history, m)
            _judge(set_, m)


@kernel
def _appraise(rules, shadow, p, history, m):
    """Credit every rule with the growth in value of its devices, as rules that invest in moves look worst at first."""
    for e in range(m.asset.size):
        asset = asset_us(rules, shadow, e, p, history, m.price[e], m.size[0])
        if not isnan(m.asset[e]):
            for k in range(m.score.shape[0]):
                m.score[k, e] -= asset - m.asset[e]
        m.asset[e] = asset


@inlined
def asset_us(rules, s, b, p, history, price, size):
    """Return the time that row b's devices will save by the pages they hold, in the tightest view, and by free room."""
    asset = 0.0
    view = p.rent.size - 1
    for device in range(rules.capacity.size - 1):
        held = 0.0
        page = s.alloc.first_held[b, device]
        while page != NO_ITEM:
            held += max(value_of(p, history, page, view), 0.0)
            page = s.alloc.next_held[b, page]
        asset += held * saving_us(rules, device, READ, 1, False) / saving_us(rules, 0, READ, 1, False)
        if rules.accounting == CHARGED:
            free = rules.capacity[device] - s.alloc.used[b, 0, device]
            due = fills_soon(rules, s, b, device, p.horizon, history.clock[0])
            asset += free * due * (place_us(rules, price, device, size) + price[device, 1])
    return asset


@inlined
def _add(m, sums, us):
    """Add a latency to the sums over short and long memory."""
    sums[0] += us - sums[0] / m.memory
    sums[1] += us - sums[1] / (LONGER * m.memory)


@inlined
def _judge(set_, m):
    """Switch to another rule if it is better by more than chance explains."""
    for k in (1, 0):
        memory = m.memory if k == 0 else LONGER * m.memory
        chance = CHANCE / sqrt(memory * (1.0 - exp(-m.served[0] / memory)))
        best = m.following[0]
        least = m.score[k, best] + (set_.handicap[best] - 1.0 - chance) * m.spent[k]
        for e in range(set_.handicap.size):
            score = m.score[k, e] + (set_.handicap[e] - 1.0) * m.spent[k]
            if score < least:
                best, least = e, score
        m.following[0] = best


@inlined
def _some_page(shadow, m, history, random):
    """Return a random page, preferably one on the fastest device in the shadow of the rule in use."""
    pages = history.last.size
    page = 0
    for _ in range(64):
        page = (next_bits(random) >> 5) % pages
        if shadow.alloc.bin_of[m.following[0], page] == 0:
            break
    return page


LESSON = 40_000  # training requests before the start: a shorter first half is repeated ...
LESSONS = 4  # ... at most this many times
MEMORY = (2_000, 10_000)  # requests over which rules are compared: the capacity in pages, within these limits
LOOKS = (4, 8)  # minimum and maximum comparisons of the rules within the memory ...
APPRAISED = 200  # ... limited so that at most this many pages of each shadow are valued per request


class Foresight:
    """Learning policy for the pages of one trace and one system; it reads no request before it is served.

    Args:
        trace, system: define the pages and devices.
        seed: seed of the initial weights and of all random draws.
        rules: rules to run in shadows.
    """

    def __init__(
        self,
        trace: Trace,
        system: System,
        seed: int = 0,
        rules: tuple[Rule, ...] = RULES,
    ) -> None:
        self.rules = system.rules(trace)
        self.set = arrays_of(IF_FREE + rules if self.rules.accounting == FREE else rules)
        self.n_pages = trace.n_pages
        unit = max(saving_of_a_read(self.rules), 1.0)
        asked = float(self.set.caution.max()) * steepest(self.rules)
        rng = np.random.default_rng(seed)
        self.predictor = new_predictor(
            trace.n_pages, int(self.rules.capacity[0]), unit, asked, rng, 1 + int(self.set.viewed.max())
        )
        self.random = make_rng(seed)
        self.begin()

    def reset_state(self) -> None:
        """Restart with an empty fast device and keep what was learned."""
        n, capacity = len(self.set.kind), int(self.rules.capacity[0])
        memory = int(np.clip(capacity, *MEMORY))
        every = max(memory // LOOKS[1], int(self.rules.capacity[:-1].sum()) // APPRAISED)
        self.shadow = empty_state(n, self.n_pages, len(self.rules.capacity))
        for e in range(n):
            reset_state(self.rules, self.shadow, e, 0)
        self.history = empty_history(self.n_pages, capacity)
        forget_waiting(self.predictor)
        self.loop = LoopState(
            memory=float(max(memory, LOOKS[0] * every)),
            every=every,
            protected=none_protected(self.n_pages),
            room=np.zeros(1, np.int64),
            after=np.full(1, -1, np.int64),
            following=np.zeros(1, np.int64),
            score=np.zeros((2, n)),
            spent=np.zeros(2),
            served=np.zeros(1, np.int64),
            size=np.ones(1),
            price=np.stack([new_price(self.rules)] * n),
            asset=np.full(n, np.nan),
        )

    @classmethod
    def taught(
        cls,
        trace: Trace,
        system: System,
        seed: int = 0,
        rules: tuple[Rule, ...] = RULES,
    ) -> "Foresight":
        """Return an agent trained on the first half of the trace, ready to start again at its beginning.

        It first follows the rule whose shadow did best in the last quarter before the middle, because changing a device
        that another rule has filled is expensive.
        """
        agent = cls(trace, system, seed, rules)
        half = len(trace) // 2
        spent = agent.shadow.latency.copy()
        for _ in range(int(np.clip(LESSON // max(half, 1), 1, LESSONS))):
            agent.begin()
            lesson = Simulation(trace, system, seed)
            lesson.run(agent, half // 2)
            spent = agent.shadow.latency.copy()
            lesson.run(agent, half - half // 2)
        best = int(np.argmin((agent.shadow.latency - spent) * agent.set.handicap))
        agent.begin()
        agent.loop.following[0] = best
        return agent

    def __call__(self, run: Simulation, n: int) -> None:
        latency = run.next_latencies(n)
        replay_foresight(
            run.trace.requests,
            run.rules,
            run.state,
            self.shadow,
            self.set,
            self.predictor,
            self.history,
            self.loop,
            self.random,
            latency,
            n,
        )

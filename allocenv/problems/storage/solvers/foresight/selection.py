"""Foresight's candidate rules, and how it selects one based on their shadow simulations."""

from math import exp, isnan, sqrt
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.core.resource_state import NO_ITEM
from allocenv.jit import inlined, kernel
from allocenv.problems.storage.costs import saving_us
from allocenv.problems.storage.devices import READ
from allocenv.problems.storage.solvers.foresight.history import History
from allocenv.problems.storage.solvers.foresight.predictor import VIEWS, Predictor, page_value
from allocenv.problems.storage.solvers.foresight.prices import LOST_VALUE, eviction_discount, slot_move_us
from allocenv.problems.storage.state import State
from allocenv.problems.storage.system import CHARGED, Rules

BY_VALUE, SELECTIVE_LRU = range(2)  # the kinds of rules

# Latencies are summed over two windows: a short one reacts quickly, and a long one detects small differences.
SHORT, LONG = range(2)
LONG_WINDOW_FACTOR = 10.0
MIN_WINDOW = 2_000  # requests; the short window is the fast capacity in pages, within these limits
MAX_WINDOW = 10_000
MIN_COMPARISONS_PER_WINDOW = 4
MAX_COMPARISONS_PER_WINDOW = 8
MAX_VALUATIONS_PER_REQUEST = 200  # page valuations per shadow; this makes comparisons rarer on large devices
SWITCH_MARGIN = 2.3  # a rule takes over at a relative advantage of SWITCH_MARGIN / sqrt(requests compared)


class Rule(NamedTuple):
    """An admission rule: by predicted values, or selective LRU."""

    kind: int
    caution: float = 0.0  # BY_VALUE: the multiplier on move costs
    view: int = 0  # BY_VALUE: an index in `VIEWS`
    hits: int = 0  # SELECTIVE_LRU: the minimum number of earlier accesses to the request's first page
    probability: float = 0.0  # SELECTIVE_LRU: the probability of admitting a request with enough hits
    handicap: float = 1.0  # the multiplier on the rule's latency when rules are compared


# LRU must be clearly better to take over: it does badly with the pages that value rules left behind, and vice versa.
LRU_HANDICAP = 1.02
DEFAULT_RULES = (
    Rule(SELECTIVE_LRU, probability=0.05, handicap=LRU_HANDICAP),
    Rule(SELECTIVE_LRU, probability=0.0, handicap=LRU_HANDICAP),
    Rule(SELECTIVE_LRU, hits=2, probability=1.0, handicap=LRU_HANDICAP),
    Rule(SELECTIVE_LRU, hits=4, probability=1.0, handicap=LRU_HANDICAP),
    Rule(SELECTIVE_LRU, hits=16, probability=1.0, handicap=LRU_HANDICAP),
    Rule(BY_VALUE, caution=0.3),
    *(Rule(BY_VALUE, caution=caution, view=view) for view in range(len(VIEWS)) for caution in (0.6, 1.1, 2.0)),
)
PLAIN_LRU = Rule(SELECTIVE_LRU, probability=1.0)


class RuleTable(NamedTuple):
    """The fields of E rules as arrays [E], for kernels."""

    kind: LongArray
    caution: Array
    view_index: LongArray
    hits: LongArray
    probability: Array
    handicap: Array

    @classmethod
    def from_rules(cls, rules: tuple[Rule, ...]) -> "RuleTable":
        columns = zip(*rules, strict=True)
        return cls(*(np.array(column) for column in columns))


class Scoreboard(NamedTuple):
    """The recent results of E rules, in microseconds. Sums decay over the SHORT and the LONG window."""

    window: float  # the length of the short window, in requests
    period: int  # requests between comparisons
    leader: LongArray  # [1]  the rule that the real system follows
    n_served: LongArray  # [1]  the number of requests served
    scores: Array  # [2, E]  each shadow's latency, minus the growth in the value of its devices
    real_latency: Array  # [2]
    device_value: Array  # [E]  each shadow's value at the last comparison, or NaN


def new_scoreboard(rules: Rules, n_rules: int) -> Scoreboard:
    """Return a scoreboard without results, whose leader is the first rule."""
    window = int(np.clip(rules.capacity[0], MIN_WINDOW, MAX_WINDOW))
    n_upper_pages = int(rules.capacity[:-1].sum())
    period = max(window // MAX_COMPARISONS_PER_WINDOW, n_upper_pages // MAX_VALUATIONS_PER_REQUEST)

    return Scoreboard(
        window=float(max(window, MIN_COMPARISONS_PER_WINDOW * period)),
        period=period,
        leader=np.zeros(1, np.int64),
        n_served=np.zeros(1, np.int64),
        scores=np.zeros((2, n_rules)),
        real_latency=np.zeros(2),
        device_value=np.full(n_rules, np.nan),
    )


@inlined
def add_latency(sums: Array, window: float, latency: float) -> None:
    """Add a latency to the decaying sums [2] over both windows."""
    sums[SHORT] += latency - sums[SHORT] / window
    sums[LONG] += latency - sums[LONG] / (LONG_WINDOW_FACTOR * window)


@kernel
def credit_investments(
    rules: Rules,
    shadows: State,
    predictor: Predictor,
    history: History,
    board: Scoreboard,
    prices: Array,
    mean_request_pages: float,
) -> None:
    """Credit each rule with the growth in its devices' value, since rules that invest in moves look bad at first.

    `prices` holds each rule's slot prices, [E, D - 1, 2].
    """
    for rule in range(board.device_value.size):
        value_us = device_value_us(rules, shadows, rule, predictor, history, prices[rule], mean_request_pages)
        if not isnan(board.device_value[rule]):
            growth_us = value_us - board.device_value[rule]
            board.scores[SHORT, rule] -= growth_us
            board.scores[LONG, rule] -= growth_us
        board.device_value[rule] = value_us


@inlined
def device_value_us(
    rules: Rules,
    state: State,
    row: int,
    predictor: Predictor,
    history: History,
    prices: Array,
    mean_request_pages: float,
) -> float:
    """Return the future time savings of a row's devices, from both their pages and their free slots."""
    tightest_view = predictor.rent_us.size - 1
    total_us = 0.0

    for device in range(rules.capacity.size - 1):
        pages_us = 0.0
        page = state.alloc.first_held[row, device]
        while page != NO_ITEM:
            pages_us += max(page_value(predictor, history, page, tightest_view), 0.0)
            page = state.alloc.next_held[row, page]
        total_us += pages_us * saving_us(rules, device, READ, 1, False) / saving_us(rules, 0, READ, 1, False)

        # Each free slot saves an eviction.
        if rules.accounting == CHARGED:
            n_free = rules.capacity[device] - state.alloc.used[row, 0, device]
            discount = eviction_discount(rules, state, row, device, predictor.horizon, history.clock[0])
            slot_price_us = slot_move_us(rules, prices, device, mean_request_pages) + prices[device, LOST_VALUE]
            total_us += n_free * discount * slot_price_us

    return total_us


@inlined
def update_leader(table: RuleTable, board: Scoreboard) -> None:
    """Switch to another rule if its advantage is too large to be noise."""
    for span in (LONG, SHORT):
        window = board.window if span == SHORT else LONG_WINDOW_FACTOR * board.window
        n_compared = window * (1.0 - exp(-board.n_served[0] / window))
        margin = SWITCH_MARGIN / sqrt(n_compared)

        best_rule = board.leader[0]
        leader_handicap = table.handicap[best_rule] - 1.0 - margin
        best_score = board.scores[span, best_rule] + leader_handicap * board.real_latency[span]

        for rule in range(table.handicap.size):
            score = board.scores[span, rule] + (table.handicap[rule] - 1.0) * board.real_latency[span]
            if score < best_score:
                best_rule = rule
                best_score = score
        board.leader[0] = best_rule

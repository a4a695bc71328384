"""Foresight: our online agent for hybrid storage.

- It learns to predict how much time each page will save (`predictor.py`).
- Its candidate rules are value rules, which admit pages by these predictions with varying caution (`value_rule.py`),
  and strong selective-LRU baselines. Each runs in a shadow: a simulated copy of the real devices.
- The real devices follow whichever rule has done best recently (`selection.py`), so the agent falls back to selective
  LRU when the value rules do worse.

Sources: rent-based indices (Whittle 1988), learned relaxed Belady (LRB, Song et al., NSDI 2020), sampled eviction
(Redis), cost-benefit cleaning (Rosenblum and Ousterhout, SOSP 1991), and shadow simulation (Waldspurger et al.,
USENIX ATC 2017). Our values measure time saved rather than hits.
"""

from typing import NamedTuple

import numpy as np
from typing_extensions import Self

from allocenv.core import Array, LongArray
from allocenv.jit import inlined, kernel, merged
from allocenv.jit.random import KernelRng, make_rng, next_bits, uniform
from allocenv.problems.storage.costs import access_us, eviction_us, saving_us
from allocenv.problems.storage.devices import READ, WRITE
from allocenv.problems.storage.model import STAY, serve
from allocenv.problems.storage.simulation import Simulation
from allocenv.problems.storage.solvers.foresight.history import History, empty_history, record_request
from allocenv.problems.storage.solvers.foresight.predictor import (
    Predictor,
    add_sample,
    collect_samples,
    is_ready,
    label_accessed_pages,
    new_predictor,
    restart_predictor,
    samples_are_due,
    train_step,
)
from allocenv.problems.storage.solvers.foresight.prices import initial_prices, promotion_us
from allocenv.problems.storage.solvers.foresight.selection import (
    BY_VALUE,
    DEFAULT_RULES,
    PLAIN_LRU,
    Rule,
    RuleTable,
    Scoreboard,
    add_latency,
    credit_investments,
    new_scoreboard,
    update_leader,
)
from allocenv.problems.storage.solvers.foresight.value_rule import Decision, admits_by_value, random_page
from allocenv.problems.storage.state import State, empty_state, reset_state
from allocenv.problems.storage.system import FREE, Rules, System
from allocenv.problems.storage.trace import Requests, Trace

PRETRAINING_REQUESTS = 40_000  # a shorter first half is replayed several times
MAX_PRETRAINING_PASSES = 4

TRAIN_PERIOD = 16  # requests per gradient step
WARMUP_TRAIN_PERIOD = 2  # requests per gradient step for the first WARMUP_STEPS steps
WARMUP_STEPS = 8_000

FALLBACK_RULE = 0  # stands in for the value rules until the predictor is ready
REQUEST_SIZE_WINDOW = 1_000.0  # averaging window for the request size, in requests
MAX_PAGE_DRAWS = 64  # attempts to sample a page on the fastest device
MIN_SAVING_US = 1.0  # avoids division by zero between equal devices


class ForesightState(NamedTuple):
    """The agent's state for E rules, excluding its shadows, predictor and history."""

    table: RuleTable
    board: Scoreboard
    decision: Decision
    prices: Array  # [E, D - 1, 2]  slot prices under each rule; see `prices.py`
    previous_end: LongArray  # [1]  the address after the last request
    mean_request_pages: Array  # [1]
    rng: KernelRng


class Foresight:
    """A `Replayer` that learns online on one trace, without looking ahead.

    Args:
        trace: the trace; only its page count is used.
        system: the devices and their accounting.
        seed: the seed for the initial weights and all random draws.
        rules: the rules to run in shadows. The first one must be selective LRU.
    """

    def __init__(self, trace: Trace, system: System, seed: int = 0, rules: tuple[Rule, ...] = DEFAULT_RULES) -> None:
        self._system_rules = system.rules(trace)
        self._n_pages = trace.n_pages
        self._rng = make_rng(seed)

        if self._system_rules.accounting == FREE:  # otherwise plain LRU moves too much
            rules = (PLAIN_LRU, *rules)
        self._table = RuleTable.from_rules(rules)

        self.predictor = new_predictor(
            n_pages=trace.n_pages,
            capacity=int(self._system_rules.capacity[0]),
            unit_us=_read_saving_us(self._system_rules),
            max_caution=float(self._table.caution.max()) * _max_relative_cost(self._system_rules),
            rng=np.random.default_rng(seed),
            n_views=1 + int(self._table.view_index.max()),
        )
        self.restart()

    @classmethod
    def trained_on_first_half(
        cls, trace: Trace, system: System, seed: int = 0, rules: tuple[Rule, ...] = DEFAULT_RULES
    ) -> Self:
        """Return an agent pretrained on the first half of the trace, and reset to replay it from the start.

        The initial leader is the rule whose shadow did best in the second quarter, because replacing the contents of a
        device that another rule has filled is expensive.
        """
        agent = cls(trace, system, seed, rules)
        half = len(trace) // 2
        quarter = half // 2
        n_passes = int(np.clip(PRETRAINING_REQUESTS // max(half, 1), 1, MAX_PRETRAINING_PASSES))

        for _ in range(n_passes):
            simulation = Simulation(trace, system, seed)
            simulation.run(agent, quarter)
            first_quarter_latency = agent.shadows.latency.copy()
            simulation.run(agent, half - quarter)
            second_quarter_latency = agent.shadows.latency - first_quarter_latency
            agent.restart()

        agent.state.board.leader[0] = np.argmin(second_quarter_latency * agent.state.table.handicap)
        return agent

    def restart(self) -> None:
        """Start again with empty fast devices, and keep what was learned."""
        rules = self._system_rules
        n_rules = len(self._table.kind)

        self.shadows = empty_state(n_rules, self._n_pages, len(rules.capacity))  # a row for each rule
        for row in range(n_rules):
            reset_state(rules, self.shadows, row, 0)

        self.history = empty_history(self._n_pages, int(rules.capacity[0]))
        restart_predictor(self.predictor)

        self.state = ForesightState(
            table=self._table,
            board=new_scoreboard(rules, n_rules),
            decision=Decision.zeros(self._n_pages),
            prices=np.stack([initial_prices(rules)] * n_rules),
            previous_end=np.full(1, -1, np.int64),
            mean_request_pages=np.ones(1),
            rng=self._rng,
        )

    def __call__(self, simulation: Simulation, n_requests: int) -> None:
        _replay(
            simulation.trace.requests,
            simulation.rules,
            simulation.state,
            self.shadows,
            self.predictor,
            self.history,
            self.state,
            simulation.next_latencies(n_requests),
        )


def _read_saving_us(rules: Rules) -> float:
    """Return the time that reading one page saves on the fastest device."""
    return max(saving_us(rules, 0, READ, 1, False), MIN_SAVING_US)


def _max_relative_cost(rules: Rules) -> float:
    """Return the worst cost-to-saving ratio of a one-device promotion, relative to a promotion to the fastest device.

    It is 1 for two devices.
    """

    def cost_us(device: int) -> float:
        return access_us(rules, device, WRITE, 1, False) + eviction_us(rules, device, 1)

    full_ratio = cost_us(0) / _read_saving_us(rules)
    max_ratio = full_ratio
    for device in range(len(rules.capacity) - 1):
        saved_us = access_us(rules, device + 1, READ, 1, False) - access_us(rules, device, READ, 1, False)
        max_ratio = max(max_ratio, cost_us(device) / max(saved_us, MIN_SAVING_US))
    return max_ratio / full_ratio


@kernel
def _replay(
    requests: Requests,
    rules: Rules,
    state: State,
    shadows: State,
    predictor: Predictor,
    history: History,
    agent: ForesightState,
    latencies: Array,
) -> None:
    """Serve the next requests in row 0 of `state`, and in the shadow of each rule."""
    board = agent.board
    n_spare = agent.decision.n_spare

    for i in range(latencies.size):
        _observe_request(requests, rules, state.next_request[0], shadows, predictor, history, agent)

        # Train the predictor periodically.
        period = WARMUP_TRAIN_PERIOD if predictor.network.n_steps[0] < WARMUP_STEPS else TRAIN_PERIOD
        if board.n_served[0] % period == 0:
            collect_samples(predictor, history)
            if is_ready(predictor):
                train_step(predictor, agent.rng)

        # All rules share one draw for random admission, so that differences between them are not due to luck.
        draw = uniform(agent.rng)
        for rule in range(agent.table.kind.size):
            target = _choose_target(requests, rules, shadows, rule, rule, predictor, history, agent, draw)
            latency = serve(requests, rules, shadows, rule, target, n_spare[0])
            add_latency(board.scores[:, rule], board.window, latency)

        # The real system follows the leading rule.
        target = _choose_target(requests, rules, state, 0, board.leader[0], predictor, history, agent, draw)
        latencies[i] = serve(requests, rules, state, 0, target, n_spare[0])
        add_latency(board.real_latency, board.window, latencies[i])

        # Choose the leader again at the end of each period.
        board.n_served[0] += 1
        if board.n_served[0] % board.period == 0:
            if is_ready(predictor):
                credit_investments(rules, shadows, predictor, history, board, agent.prices, agent.mean_request_pages[0])
            update_leader(agent.table, board)


@merged
def _observe_request(
    requests: Requests,
    rules: Rules,
    request: int,
    shadows: State,
    predictor: Predictor,
    history: History,
    agent: ForesightState,
) -> None:
    """Record a request, label the samples of its pages, and take new samples if they are due."""
    first_page = requests.first_page[request]
    n_pages = requests.n_pages[request]
    op = WRITE if requests.is_write[request] else READ
    leader = agent.board.leader[0]
    rng = agent.rng

    is_sequential = requests.address[first_page] == agent.previous_end[0]
    agent.previous_end[0] = requests.address[first_page] + n_pages
    agent.mean_request_pages[0] += (n_pages - agent.mean_request_pages[0]) / REQUEST_SIZE_WINDOW
    record_request(history, first_page, n_pages, requests.is_write[request], is_sequential)

    saved_us = saving_us(rules, 0, op, n_pages, is_sequential)
    cost_us = promotion_us(rules, agent.prices[leader], op, n_pages)
    label_accessed_pages(predictor, history, first_page, n_pages, saved_us, cost_us)

    # Values are needed for pages that may be admitted, and for those that may be evicted.
    if samples_are_due(predictor, history):
        n_views = predictor.rent_us.size
        requested_page = first_page + next_bits(rng) % n_pages
        add_sample(predictor, history, requested_page, next_bits(rng) % n_views)
        resident_page = _random_resident_page(shadows, leader, rng)
        add_sample(predictor, history, resident_page, next_bits(rng) % n_views)


@inlined
def _random_resident_page(state: State, row: int, rng: KernelRng) -> int:
    """Return a random page on the fastest device, or any page if several draws find none."""
    page = 0
    for _ in range(MAX_PAGE_DRAWS):
        page = random_page(rng, state.accesses.shape[1])
        if state.alloc.bin_of[row, page] == 0:
            break
    return page


@inlined
def _choose_target(
    requests: Requests,
    rules: Rules,
    state: State,
    row: int,
    rule: int,
    predictor: Predictor,
    history: History,
    agent: ForesightState,
    draw: float,
) -> int:
    """Return the device that a rule chooses for the row's next request, or STAY. `draw` is uniform in [0, 1)."""
    table = agent.table
    decision = agent.decision
    decision.n_spare[0] = 0
    is_value_rule = table.kind[rule] == BY_VALUE

    if is_value_rule and is_ready(predictor):
        caution = table.caution[rule]
        view = table.view_index[rule]
        prices = agent.prices[rule]
        for device in range(rules.capacity.size - 1):
            if admits_by_value(
                requests, rules, state, row, caution, view, predictor, history, device, prices, decision, agent.rng
            ):
                return device
        return STAY

    lru_rule = FALLBACK_RULE if is_value_rule else rule
    first_page = requests.first_page[state.next_request[row]]
    is_admitted = draw < table.probability[lru_rule] and state.accesses[row, first_page] >= table.hits[lru_rule]
    return 0 if is_admitted else STAY

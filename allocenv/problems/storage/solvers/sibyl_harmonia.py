"""Sibyl and Harmonia, the published agents that learn online.

Sibyl (Singh et al., ISCA 2022) chooses the device of each request by categorical Q-learning. As published: six binned
features (one more for each further device), hidden layers of 20 and 30 swish units, 51 atoms for each device, reward
1 / latency minus a penalty for evictions, and learning every 1000 requests on 8 batches of 128 from the last 1000
experiences. Reads are placed like writes: `serve` moves the pages read to the target. Latencies in the reward are in
microseconds.

Harmonia (arXiv 2503.20507 v4) has one agent that places pages and one that migrates them in the background. As
published: both observe the same seven binned features and have a Q-network with one hidden layer of ten swish units,
which learns as in Sibyl. The first one chooses the device of writes and of pages touched for the first time (other
reads stay in place), with reward 1 / latency. The agents do not communicate: they observe the same system and are
rewarded by the same latencies.

Where the papers give no details: rewards are scaled such that a page read from the idle fastest device gives 1 - gamma,
so that returns range from 0 to 1, and untried actions of Sibyl start near the middle; the optimiser is Adam, with
Glorot's initial weights; the acting network is the target network; Harmonia learns on 8 batches.
"""

from math import log
from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.core.resource_state import NO_ITEM
from allocenv.jit import inlined, kernel
from allocenv.jit.random import make_rng, next_bits
from allocenv.problems.storage.model import STAY, may_migrate, migrate, serve
from allocenv.problems.storage.simulation import Simulation
from allocenv.problems.storage.solvers.learner import (
    Learner,
    Learning,
    Memory,
    adam,
    backward,
    best_output,
    complete,
    decide,
    drawn,
    empty_learner,
    empty_memory,
    exponential,
    harmonia_levels,
    learn_q,
    observe_for_harmonia,
    observe_for_sibyl,
    outputs_begin,
    remember,
    run_training,
    serve_in_periods,
    sibyl_levels,
    size_bin,
    take_over,
    uniform,
)
from allocenv.problems.storage.state import NEVER
from allocenv.problems.storage.system import System
from allocenv.problems.storage.trace import Trace

ATOMS = 51


def atom_scratch() -> Array:
    """Return buffers for the probabilities of the next state and their projection: [2, ATOMS]."""
    return np.zeros((2, ATOMS))


@inlined
def expected(h, begin, out):
    """Return the expected return, as a share of the highest, of the action with logits from h[begin]; uses out[0]."""
    logits, parts = h[begin : begin + ATOMS], out[0]
    for k in range(ATOMS):
        parts[k] = exponential(logits[k])
    total = weighted = 0.0
    for k in range(ATOMS):
        total += parts[k]
        weighted += k * parts[k]
    return weighted / (total * (ATOMS - 1))


@inlined
def best_by_expectation(a, atoms):
    """Return the action of the highest expected return, from the logits in `a.h`; ties go to the faster device."""
    begin = outputs_begin(a)
    best, highest = 0, -1.0
    for action in range((a.h.size - begin) // ATOMS):
        value = expected(a.h, begin + action * ATOMS, atoms)
        if value > highest:
            best, highest = action, value
    return best


@inlined
def softmax(h, begin, out):
    """Write the softmax of the logits that begin at h[begin] into out[0]. Logits stay far below 690."""
    logits, parts = h[begin : begin + ATOMS], out[0]
    total = 0.0
    for k in range(ATOMS):
        parts[k] = exponential(logits[k])
    for k in range(ATOMS):
        total += parts[k]
    for k in range(ATOMS):
        parts[k] /= total


@kernel
def project(reward, gamma, highest, atoms):
    """Project the distribution of reward + gamma * return from atoms[0] onto atoms[1], with values 0..highest."""
    for k in range(ATOMS):
        atoms[1, k] = 0.0
    step = highest / (ATOMS - 1)
    for k in range(ATOMS):
        at = min(max((reward + gamma * k * step) / step, 0.0), ATOMS - 1.0)
        low = int(at)
        share = at - low
        atoms[1, low] += (1.0 - share) * atoms[0, k]
        if share > 0.0:
            atoms[1, low + 1] += share * atoms[0, k]


@kernel
def learn_c51(a, m, atoms, gamma, highest, rate, batch, random):
    """Take one step on a batch of experiences; return the mean cross-entropy before it."""
    begin = outputs_begin(a)
    loss = 0.0
    for _ in range(batch):
        i = drawn(m, random)
        decide(a, m.next_bins[i])
        softmax(a.h, begin + best_by_expectation(a, atoms) * ATOMS, atoms)
        project(m.reward[i], gamma, highest, atoms)
        run_training(a, m.bins[i])
        lo = m.action[i] * ATOMS
        softmax(a.h, begin + lo, atoms)
        for k in range(ATOMS):
            loss -= atoms[1, k] * log(atoms[0, k] + 1e-30)
            a.delta[begin + lo + k] = (atoms[0, k] - atoms[1, k]) / batch
        backward(a.sizes, a.training, a.z, a.h, a.delta, a.gradient, lo, lo + ATOMS)
    adam(a.training, a.gradient, a.mean, a.square, a.steps, rate)
    return loss / batch


PUBLISHED = Learning(hidden=(20, 30), gamma=0.9, learning_rate=1e-4)
EVICTION_PENALTY = 0.001  # subtracted from the reward for each microsecond of eviction (section 5, reward)
HIGHEST = 1.0  # highest return


class SibylState(NamedTuple):
    """Complete state of an agent."""

    learner: Learner
    memory: Memory
    atoms: Array  # [2, ATOMS]
    bins: Array  # [F] uint8  features of the current request
    random: Array  # [1] uint64


@inlined
def reward_of(rules, s, b, gamma):
    """Return the reward of the last request: 1 / latency, minus a share of the time spent on evictions."""
    earned = 1.0 / s.last_latency[b]
    if s.last_evictions[b] > 0:
        earned = max(0.0, earned - EVICTION_PENALTY * s.last_eviction_us[b])
    return (1.0 - gamma) * rules.timing.first_page_us[0, 0] * earned


@kernel
def replay_sibyl(x, rules, s, b, agent, epsilon, gamma, latency, n):
    """Serve the next n requests by the acting network; write the latency of each [n]."""
    bins, random = agent.bins, agent.random
    for i in range(n):
        observe_for_sibyl(x, rules, s, b, bins)
        complete(agent.memory, bins)
        if uniform(random) < epsilon:
            action = next_bits(random) % rules.capacity.size
        else:
            decide(agent.learner, bins)
            action = best_by_expectation(agent.learner, agent.atoms)
        latency[i] = serve(x, rules, s, b, action)
        remember(agent.memory, bins, action, reward_of(rules, s, b, gamma))


class Sibyl:
    """Replayer that learns online from random weights. The seed determines all its randomness."""

    def __init__(self, trace: Trace, system: System, seed: int = 0, learning: Learning = PUBLISHED) -> None:
        devices = len(system.devices)
        levels = sibyl_levels(devices)
        self.learning = learning
        self.state = SibylState(
            empty_learner(levels, learning.hidden, devices * ATOMS, np.random.default_rng(seed)),
            empty_memory(learning.replay, len(levels)),
            atom_scratch(),
            np.zeros(len(levels), np.uint8),
            make_rng(seed),
        )

    def __call__(self, run: Simulation, n: int) -> None:
        """Serve the next n requests, and learn after every period."""
        x, how = run.trace.requests, self.learning

        def serve(latency: Array, count: int) -> None:
            replay_sibyl(x, run.rules, run.state, 0, self.state, how.epsilon, how.gamma, latency, count)

        serve_in_periods(run, n, int(self.state.memory.written[0]), how.period, serve, self._learn)

    def _learn(self) -> None:
        how, (learner, memory, atoms, _, random) = self.learning, self.state
        for _ in range(how.batches):
            learn_c51(learner, memory, atoms, how.gamma, HIGHEST, how.learning_rate, how.batch, random)
        if how.batches:
            take_over(learner)


WINDOW = 50  # n: requests after a batch that determine its reward
CANDIDATES = 10  # x
COLD = 5  # candidates that are least recently used pages
QUEUE = 64  # length of the queue of pages found on slower devices
SIZE_BITS = 3  # bits for the size of a page's last request; the next bit marks a write
MOVE_PENALTY = 1.0  # in units of the best reward, for a move at a total interval of 1


class MigrationState(NamedTuple):
    """State of the migration agent: networks, memory, and the batch that awaits its reward. X candidates."""

    learner: Learner
    memory: Memory
    page: Annotated[LongArray, "X"]
    bins: Annotated[Array, "X F", np.uint8]
    action: Annotated[LongArray, "X"]
    penalty: Annotated[Array, "X"]
    size: Annotated[LongArray, "1"]  # candidates in the batch
    queue: Annotated[IntArray, "QUEUE"]  # ring of pages found on slower devices
    queued: Annotated[LongArray, "1"]  # total pages queued
    requests: Annotated[LongArray, "1"]  # requests since the batch
    latency: Annotated[Array, "1"]  # total latency of these, plus what the batch itself was charged
    kind: Annotated[Array, "M", np.uint8]  # size bin of the page's last request, and whether it wrote
    next_bins: Annotated[Array, "F", np.uint8]


def empty_migration(learner: Learner, memory: Memory, pages: int) -> MigrationState:
    """Return a migration agent before its first batch."""
    state = allocate_arrays(MigrationState, X=CANDIDATES, F=len(learner.levels), QUEUE=QUEUE, M=pages)
    state.queue[:] = NO_ITEM
    return state._replace(learner=learner, memory=memory)


@inlined
def keep_in_mind(x, s, b, a, t, size):
    """Record the type and size of request t for its pages, and queue those that are not on the fastest device."""
    kind = size | (x.is_write[t] << SIZE_BITS)
    for page in range(x.first_page[t], x.first_page[t] + x.n_pages[t]):
        a.kind[page] = kind
        if s.alloc.bin_of[b, page] != 0:
            a.queue[a.queued[0] % QUEUE] = page
            a.queued[0] += 1


@kernel
def migrate_batch(x, rules, s, b, a, random, epsilon, gamma):
    """Assign rewards to the previous batch, then choose and migrate the next one."""
    _settle(rules, s, b, a, gamma)
    a.size[0] = 0
    _add_cold(rules, s, b, a)
    _add_hot(s, b, a)
    before = s.finish_time[b]
    for i in range(a.size[0]):
        page, bins = a.page[i], a.bins[i]
        _observe(rules, s, b, a, page, bins)
        if uniform(random) < epsilon:
            a.action[i] = next_bits(random) % rules.capacity.size
        else:
            decide(a.learner, bins)
            a.action[i] = best_output(a.learner)
        a.penalty[i] = 0.0
        if may_migrate(rules, s, b, page, a.action[i]):
            a.penalty[i] = MOVE_PENALTY / (
                _since(s.next_request[b], s.last_access[b, page]) + _since(s.next_request[b], s.last_move[b, page])
            )
            migrate(x, rules, s, b, page, a.action[i])
    a.requests[0] = 0
    a.latency[0] = s.finish_time[b] - before


@inlined
def _since(now, then):
    return now + 1.0 if then == NEVER else max(now - then, 1.0)


@inlined
def _observe(rules, s, b, a, page, bins):
    kind = a.kind[page]
    observe_for_harmonia(rules, s, b, page, kind >> SIZE_BITS, kind & ((1 << SIZE_BITS) - 1), bins)


@inlined
def _settle(rules, s, b, a, gamma):
    """Store the candidates of the last batch with their rewards in the replay memory."""
    if a.requests[0] > 0:
        earned = rules.timing.first_page_us[0, 0] * a.requests[0] / a.latency[0]
        for i in range(a.size[0]):
            remember(a.memory, a.bins[i], a.action[i], (1.0 - gamma) * (earned - a.penalty[i]))
            _observe(rules, s, b, a, a.page[i], a.next_bins)
            complete(a.memory, a.next_bins)


@inlined
def _add_cold(rules, s, b, a):
    """Add the least recently used pages of every device but the last."""
    levels = rules.capacity.size - 1
    for device in range(levels):
        page = s.alloc.last_held[b, device]
        for _ in range(max(COLD // levels, 1)):
            if page != NO_ITEM:
                a.page[a.size[0]] = page
                a.size[0] += 1
                page = s.alloc.prev_held[b, page]


@inlined
def _add_hot(s, b, a):
    """Add queued pages that are still on slower devices, most often accessed first; ties go to the latest."""
    begin = a.size[0]
    for k in range(1, QUEUE + 1):
        page = a.queue[(a.queued[0] - k) % QUEUE]
        if page == NO_ITEM or s.alloc.bin_of[b, page] == 0 or _chosen(a, page):
            continue
        if a.size[0] < CANDIDATES:
            a.size[0] += 1
        elif s.accesses[b, page] <= s.accesses[b, a.page[CANDIDATES - 1]]:
            continue
        place = a.size[0] - 1
        while place > begin and s.accesses[b, page] > s.accesses[b, a.page[place - 1]]:
            a.page[place] = a.page[place - 1]
            place -= 1
        a.page[place] = page


@inlined
def _chosen(a, page):
    """Return whether the page is already a candidate."""
    found = False
    for i in range(a.size[0]):
        found |= a.page[i] == page
    return found


PLACEMENT = Learning(hidden=(10,), gamma=0.9, learning_rate=1e-3)
MIGRATION = Learning(hidden=(10,), gamma=0.1, learning_rate=1e-2, batch=256)


class PlacementState(NamedTuple):
    """State of the placement agent."""

    learner: Learner
    memory: Memory
    bins: Array  # [7] uint8  features of the current request


class HarmoniaState(NamedTuple):
    """Complete state of both agents."""

    placement: PlacementState
    migration: MigrationState
    served: LongArray  # [1]  requests
    random: Array  # [1] uint64


@inlined
def place_next(x, rules, s, b, p, random, epsilon, size):
    """Return the device that the placement agent chooses for the next request."""
    t = s.next_request[b]
    observe_for_harmonia(rules, s, b, x.first_page[t], x.is_write[t], size, p.bins)
    complete(p.memory, p.bins)
    if uniform(random) < epsilon:
        return next_bits(random) % rules.capacity.size
    decide(p.learner, p.bins)
    return best_output(p.learner)


@kernel
def replay_harmonia(x, rules, s, b, agent, epsilon, gammas, latency, n):
    """Serve the next n requests, migrating after every 50; write the latency of each [n].

    `epsilon` and `gammas` are pairs: for the placement agent and for the migration agent.
    """
    place, moves, random = agent.placement, agent.migration, agent.random
    for i in range(n):
        t = s.next_request[b]
        size = size_bin(x.n_pages[t])
        decides = x.is_write[t] or s.last_access[b, x.first_page[t]] == NEVER
        target = place_next(x, rules, s, b, place, random, epsilon[0], size) if decides else STAY
        keep_in_mind(x, s, b, moves, t, size)
        latency[i] = serve(x, rules, s, b, target)
        if decides:
            earned = (1.0 - gammas[0]) * rules.timing.first_page_us[0, 0] / latency[i]
            remember(place.memory, place.bins, target, earned)
        moves.requests[0] += 1
        moves.latency[0] += latency[i]
        agent.served[0] += 1
        if agent.served[0] % WINDOW == 0:
            migrate_batch(x, rules, s, b, moves, random, epsilon[1], gammas[1])


class Harmonia:
    """Replayer that learns online from random weights. The seed determines all its randomness."""

    tiers_only = True

    def __init__(
        self,
        trace: Trace,
        system: System,
        seed: int = 0,
        placement: Learning = PLACEMENT,
        migration: Learning = MIGRATION,
    ) -> None:
        levels = harmonia_levels(len(system.devices))
        rng = np.random.default_rng(seed)
        placing, moving = (
            (
                empty_learner(levels, how.hidden, len(system.devices), rng),
                empty_memory(how.replay, len(levels)),
            )
            for how in (placement, migration)
        )
        self.learning = (placement, migration)
        self.state = HarmoniaState(
            PlacementState(*placing, np.zeros(len(levels), np.uint8)),
            empty_migration(*moving, trace.n_pages),
            np.zeros(1, np.int64),
            make_rng(seed),
        )

    def __call__(self, run: Simulation, n: int) -> None:
        """Serve the next n requests, and learn after every period."""
        x = run.trace.requests
        epsilon, gammas = zip(*((how.epsilon, how.gamma) for how in self.learning), strict=True)

        def serve(latency: Array, count: int) -> None:
            replay_harmonia(x, run.rules, run.state, 0, self.state, epsilon, gammas, latency, count)

        serve_in_periods(run, n, int(self.state.served[0]), self.learning[0].period, serve, self._learn)

    def _learn(self) -> None:
        place, moves = self.state.placement, self.state.migration
        agents = ((place.learner, place.memory), (moves.learner, moves.memory))
        for how, (learner, memory) in zip(self.learning, agents, strict=True):
            if how.batches and memory.written[0] >= 2:
                for _ in range(how.batches):
                    learn_q(learner, memory, how.gamma, how.learning_rate, how.batch, self.state.random)
                take_over(learner)

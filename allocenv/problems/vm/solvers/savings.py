"""Search for machines to empty, where their price is worth the disruption.

Savings and disruption are shares of the cluster's totals, as in Karpenter's "Balanced" consolidation
(kubernetes-sigs/karpenter, designs/balanced-consolidation.md). A machine is emptied if its share of the price is at
least `worth` times the share of the disruption that this adds. Unlike Karpenter, the search chooses the machines
together, and moves VMs of other machines if that makes room.
"""

from collections.abc import Callable
from copy import copy
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.clock import perf_counter
from allocenv.core.mip import run_milp
from allocenv.core.solver import never
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.objective import Rules, coefficients_of
from allocenv.problems.vm.solvers.layout import BIN, copied
from allocenv.problems.vm.solvers.ordering import order_moves
from allocenv.problems.vm.solvers.packing import Packing

WORTH = 0.5  # least savings for a unit of disruption, both as shares of the totals; Karpenter's value
MACHINE_DISRUPTION = 1.0  # of an empty machine, in average moves; as at Karpenter
TRIES = 300  # per temperature
RELAXED_SECONDS = 0.2
SEARCH_SHARE = 0.25  # of the time, before the complete model
SMALL_SECONDS = 0.05  # before the complete model of a small cluster, which needs no good start
PLACES = 10_000  # of VMs on machines that the complete model takes in a second
ROOM_SHARES = (1.0, 0.96, 0.92, 0.85)
SHARES = (0.9, 1.0)
TRIES_TOGETHER = 2_000  # per temperature, for several machines at once
CHOICE_NOISE = 0.2  # of the logarithm of the machines' values
NOISE = 0.5  # of the logarithm of the ratios, between attempts
EPSILON = 1e-9


class SavingsPlan(NamedTuple):
    """A plan that empties machines."""

    moves: IntArray  # [n, 3]  (VM, PM, variant), each legal at its turn
    emptied: IntArray  # [k]  machines, in the order in which they were chosen
    price: float  # of these machines, less that of empty ones which take their VMs
    disruption: float  # total cost of the moves
    gap: float  # how much more another plan could save at most after the price of its disruption; share of all prices
    seconds: float  # wall time


def maximise_savings(
    cluster: Cluster,
    rules: Rules,
    max_moves: int,
    seconds: float,
    seed: int = 0,
    *,
    min_ratio: float = WORTH,
    budget: float = np.inf,
    stop: Callable[[], bool] = never,
    exact: bool = True,
) -> SavingsPlan:
    """Empty the machines whose price is worth the disruption, found within `seconds`.

    `budget` limits the total cost of the moves. `exact`: spend most of the time on the complete model, unless the
    cluster is too large for it.
    """
    search = _Savings(cluster, rules, max_moves, seed, min_ratio, budget)
    began = perf_counter()
    until = deadline = began + seconds
    if exact and search.fits_model(seconds):
        until = began + min(SEARCH_SHARE * seconds, SMALL_SECONDS if search.fits_model(SMALL_SECONDS) else np.inf)
    start = _State(search.packing, np.bincount(cluster.bin_of, minlength=cluster.n_pms) == 0, [])  # empty ones stay so
    best, bound = search.empty_more(start, until, stop), np.inf
    for share in ROOM_SHARES:  # the best choice if VMs could be cut into pieces, with ever more room to spare
        if share < 1 and (perf_counter() >= until or stop()):
            break
        most, chosen = search.relaxed(share)
        bound = min(bound, most) if share == 1 else bound
        state = search.empty_more(start, until, stop, first=chosen)
        best = max(best, state, key=search.value)
    while len(best.emptied) and search.value(best) < bound - EPSILON and perf_counter() < until and not stop():
        if search.packing.divided:
            state = best
        elif len(chosen := search.relaxed(search.rng.uniform(*SHARES), search.value(best), CHOICE_NOISE)[1]):
            state = search.emptied_together(start, chosen, until, stop)
        else:
            state = search.reopened(best, until)
        best = max(best, search.empty_more(state, until, stop, NOISE), key=search.value)
    moves, value = np.array(best.packing.moves, np.int32).reshape(-1, 3), search.value(best)
    if value < bound - EPSILON and until < deadline and not stop():
        other, most = search.solved(moves, deadline)
        bound = min(bound, most)
        if search.value_of(other) > value + EPSILON:
            moves, value = other, search.value_of(other)
    emptied = search.emptied_by(moves)
    price = search.net_savings(moves, cluster.price)
    cost = float(cluster.cost[moves[:, 0]].sum())
    return SavingsPlan(moves, emptied, price, cost, max(bound - value, 0.0), min(perf_counter(), until) - began)


def disruption_of(cluster: Cluster) -> float:
    """Return the disruption of emptying all machines, in the unit of the VMs' costs."""
    return float(cluster.cost[cluster.active[cluster.bin_of]].sum()) + MACHINE_DISRUPTION * max(
        int(cluster.active.sum()), 1
    )


class _State(NamedTuple):
    packing: Packing
    closed: BoolArray  # [N]  emptied machines
    emptied: list[int]


class _Savings:
    def __init__(self, cluster: Cluster, rules: Rules, max_moves: int, seed: int, worth: float, budget: float) -> None:
        self.cluster, self.rules, self.worth, self.budget = cluster, rules, worth, budget
        self.rng = np.random.default_rng(seed)
        self.packing = Packing(cluster, rules, np.zeros(cluster.n_vms, np.bool_), max_moves, seed)
        held = np.bincount(cluster.bin_of, minlength=cluster.n_pms)
        stuck = np.bincount(cluster.bin_of[~cluster.can_move], minlength=cluster.n_pms)
        self.candidates: LongArray = np.flatnonzero(cluster.active & (held > 0) & (stuck == 0))
        self.price: Array = cluster.price / max(float(cluster.price[cluster.active].sum()), EPSILON)
        self.total = disruption_of(cluster)

    def cost(self, state: _State) -> float:
        """Return the total cost of the moves."""
        return float(sum(self.cluster.cost[move[0]] for move in state.packing.moves))

    def value(self, state: _State) -> float:
        """Return the savings minus what the disruption is worth; -inf beyond the budget."""
        cost = self.cost(state)
        if cost > self.budget:
            return -np.inf
        return float(self.price[state.emptied].sum()) - self.worth * cost / self.total

    def emptied_by(self, moves: IntArray) -> IntArray:
        """Return the machines that hold VMs now and none after the moves."""
        after = self.cluster.bin_of.copy()
        after[moves[:, 0]] = moves[:, 1]  # of several moves of a VM, the last one counts
        return np.setdiff1d(self.cluster.bin_of, after)

    def value_of(self, moves: IntArray) -> float:
        """Return the value, as above, of any moves."""
        cost = float(self.cluster.cost[moves[:, 0]].sum())
        if cost > self.budget + EPSILON or len(moves) > self.packing.max_moves:
            return -np.inf
        return self.net_savings(moves, self.price) - self.worth * cost / self.total

    def net_savings(self, moves: IntArray, price: Array) -> float:
        """Return the price of the machines that the moves empty, less that of empty ones which they put to use."""
        opened = np.setdiff1d(self.cluster.after_moves(moves.tolist()).bin_of, self.cluster.bin_of)
        return float(price[self.emptied_by(moves)].sum() - price[opened].sum())

    def fits_model(self, seconds: float) -> bool:
        """Return whether the complete model can be built in a small part of the time."""
        return self.cluster.n_vms * self.cluster.n_pms * int(self.cluster.n_variants.max(initial=1)) < PLACES * seconds

    def solved(self, moves: IntArray, deadline: float) -> tuple[IntArray, float]:
        """Return better moves by the complete model, which starts from these, and an upper bound of their value."""
        from allocenv.problems.vm.solvers.full_model import solve_model
        from allocenv.problems.vm.solvers.kinds import assignment, counts_of, kinds_of

        cluster, rules = self.cluster, self.rules._replace(move_price=1.0)  # so that kinds differ in their cost
        held = np.bincount(cluster.bin_of, minlength=cluster.n_pms) > 0
        kinds = kinds_of(cluster, rules)
        # An empty machine may replace a dearer one, unless its price is not known.
        kinds = kinds._replace(enters=kinds.enters & (held | (self.price > 0)))
        saved_already = float(self.price[cluster.active & ~held].sum())
        worth = coefficients_of(cluster, rules)
        worth = worth._replace(chunk=np.zeros_like(worth.chunk), move=self.worth / self.total)
        bin_of, variant_of = cluster.bin_of.copy(), cluster.variant_of.copy()
        for vm, pm, variant in moves:
            bin_of[vm], variant_of[vm] = pm, variant
        found = solve_model(
            cluster, rules, worth, kinds, self.packing.max_moves, deadline, counts_of(kinds, bin_of, variant_of),
            workers=1, emptied=self.price, budget=self.budget,
        )  # fmt: skip
        if found is None or found.after is None:
            return moves, np.inf if found is None else found.bound - saved_already
        return order_moves(cluster, self.rules, *assignment(cluster, kinds, found.after)), found.bound - saved_already

    def empty_more(
        self,
        state: _State,
        until: float,
        stop: Callable[[], bool],
        noise: float = 0.0,
        first: LongArray | None = None,
    ) -> _State:
        """Empty further machines as far as each is worth it: `first`, then the best ratios of price to cost."""
        value, left = self.value(state), ~state.closed
        later = ~np.isin(self.candidates, self.candidates if first is None else first)
        factor = np.exp(self.rng.normal(0.0, noise, len(left)))
        while perf_counter() < until and not stop():
            costs = self.least_costs(state)
            hopeful = left[self.candidates] & self.may_close(state, costs)
            if not hopeful.any():
                break
            score = (self.price * factor / np.maximum(costs, EPSILON))[self.candidates]
            machine = int(self.candidates[np.lexsort((-score, later, ~hopeful))[0]])
            left[machine] = False
            tried = _copied(state)
            tried.closed[machine] = True
            tried.emptied.append(machine)
            held = np.flatnonzero(tried.packing.now.vms[:, BIN] == machine)
            if len(held):
                pms = tried.packing.selection(int(held[np.argmax(tried.packing.size[held])]), tried.closed)
                if not tried.packing.settle(held.tolist(), pms, TRIES, until, stop):
                    continue
            if self.value(tried) > value + EPSILON:
                state, value = tried, self.value(tried)
        return state

    def emptied_together(self, state: _State, chosen: LongArray, until: float, stop: Callable[[], bool]) -> _State:
        """Empty these machines at once; return the state unchanged if their VMs find no room."""
        tried = _copied(state)
        tried.closed[chosen] = True
        tried.emptied.extend(chosen.tolist())
        held = np.flatnonzero(np.isin(tried.packing.now.vms[:, BIN], chosen)).tolist()
        pms = tried.packing.selection(held[0], tried.closed)
        return tried if tried.packing.settle(held, pms, TRIES_TOGETHER, until, stop) else state

    def least_costs(self, state: _State) -> Array:
        """Return the cost of the VMs that would have to leave each machine [N]; those that moved there have paid."""
        vms = state.packing.now.vms
        at_home = vms[:, BIN] == self.cluster.bin_of
        costs: Array = np.bincount(vms[:, BIN], self.cluster.cost * at_home, self.cluster.n_pms)
        return costs

    def may_close(self, state: _State, costs: Array) -> BoolArray:
        """Return which candidates the budget, their worth and the total room of the others allow to empty."""
        cluster, chosen = self.cluster, self.candidates
        room = cluster.capacity[:, cluster.active & ~state.closed].sum(1, dtype=np.int64)
        spare = room - cluster.used[:, cluster.active].sum(1)
        found: BoolArray = (cluster.capacity[:, chosen] <= spare[:, None]).all(0)
        found &= self.cost(state) + costs[chosen] <= self.budget + EPSILON
        return found & (self.price[chosen] > self.worth * costs[chosen] / self.total)

    def reopened(self, state: _State, until: float) -> _State:
        """Return the state with one or two emptied machines open again, and VMs back on them."""
        tried = _copied(state)
        for machine in self.rng.permutation(tried.emptied)[: self.rng.integers(1, 3)].tolist():
            tried.closed[machine] = False
            tried.emptied.remove(machine)
        tried.packing.settle([], tried.packing.selection(0, tried.closed), TRIES, until)
        return tried

    def relaxed(self, share: float, above: float = -np.inf, noise: float = 0.0) -> tuple[float, LongArray]:
        """Return the best choice of machines by total room, and an upper bound of its value.

        Every machine needs its own VMs moved, and all of them need room elsewhere, of which `share` can be used.
        `noise`: of the values, for another choice that is worth more than `above`; none if there is no such choice.
        """
        from scipy.optimize import Bounds, LinearConstraint

        cluster, chosen = self.cluster, self.candidates
        if not len(chosen):
            return 0.0, chosen
        costs = np.bincount(cluster.bin_of, weights=cluster.cost, minlength=cluster.n_pms)[chosen]
        free = (cluster.capacity - cluster.used)[:, cluster.active].sum(1, dtype=np.int64)
        value = self.price[chosen] - self.worth * costs / self.total
        n_vms = np.bincount(cluster.bin_of, minlength=cluster.n_pms)[chosen]
        rows = np.vstack([cluster.capacity[:, chosen], n_vms, costs, -value])
        most = [*(share * free), self.packing.max_moves, self.budget, -above - EPSILON]
        found = run_milp(
            -value * np.exp(self.rng.normal(0.0, noise, len(value))),
            RELAXED_SECONDS,
            constraints=LinearConstraint(rows, -np.inf, most),
            integrality=np.ones(len(chosen)),
            bounds=Bounds(0, 1),
        )
        if found.x is None:
            return np.inf, chosen[:0]
        return -float(found.mip_dual_bound), chosen[found.x > 0.5]


def _copied(state: _State) -> _State:
    packing = copy(state.packing)
    packing.now, packing.start = copied(packing.now), copied(packing.start)
    return _State(packing, state.closed.copy(), state.emptied.copy())

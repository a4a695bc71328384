"""Choosing machines to empty so that the savings justify the disruption.

Savings and disruption are fractions of the cluster's totals, as in Karpenter's "Balanced" consolidation
(kubernetes-sigs/karpenter, designs/balanced-consolidation.md). The *value* of a plan is its savings minus `min_ratio`
times its disruption. Unlike Karpenter, the search chooses the machines together, and it also moves VMs of other
machines if that makes room.
"""

from collections.abc import Callable
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.solving import clock
from allocenv.core.solving.mip import run_milp
from allocenv.core.solving.solver import never
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.reward.objective import CompiledObjective, coefficients_of
from allocenv.problems.vm.solvers.exact.full_model import solve_model
from allocenv.problems.vm.solvers.exact.vm_classes import counts_of, placement_of, vm_classes_of
from allocenv.problems.vm.solvers.layout import BIN
from allocenv.problems.vm.solvers.moves import EPSILON, MOVE_PM, MOVE_VM, N_MOVE_COLUMNS
from allocenv.problems.vm.solvers.ordering import order_moves
from allocenv.problems.vm.solvers.packing.fewest_first import FewestFirst
from allocenv.problems.vm.solvers.packing.packing import Packing

# Karpenter's values
DEFAULT_MIN_RATIO = 0.5
MACHINE_DISRUPTION = 1.0  # the disruption of removing an empty machine, in average moves

# Time allocation
SEARCH_TIME_FRACTION = 0.25  # the packing search's fraction of the time limit, if the full model follows
SMALL_SEARCH_SECONDS = 0.05  # the cap on that time for small clusters, whose model needs no warm start
MODEL_PLACES_PER_SECOND = 10_000  # (VM, place) pairs that the full model can handle per second
RELAXATION_SECONDS = 0.2
SECONDS_PER_ATTEMPT = 1e-3  # to set up the emptying of one machine, as charged to the counted clock

# The rule `fewest_first` gives the search its start.
MAX_RULE_PASSES = 200
PASSES_PER_CANDIDATE = 2
RULE_TIME_FRACTION = 0.25  # for the passes after the first
SECONDS_PER_PASS = 3e-4  # besides placing the VMs, as charged to the counted clock
MAX_EFFORT_NOISE = 3.0  # in moves

# Trials per temperature
TRIALS_FOR_ONE_MACHINE = 300
TRIALS_FOR_SEVERAL_MACHINES = 2_000

# The fraction of the free capacity that the relaxation may use, in the first attempts and in later ones
FIRST_ROOM_FRACTIONS = (1.0, 0.96, 0.92, 0.85)
ROOM_FRACTION_RANGE = (0.9, 1.0)

# The standard deviations of the log-normal noise that varies the later attempts
VALUE_NOISE = 0.2  # applied to the machines' values in the relaxation
RATIO_NOISE = 0.5  # applied to their price-to-cost ratios

MAX_REOPENED = 2  # emptied machines put back into use per attempt


class SavingsPlan(NamedTuple):
    """A plan that empties machines."""

    moves: IntArray  # [n, 3]  (VM, machine, variant), in a legal order
    emptied: IntArray  # the machines that it empties
    price: float  # the net savings: the price of emptied machines minus that of newly used ones
    disruption: float  # the total cost of the moves
    gap: float  # how much higher another plan's value could be, as a fraction of the total machine price
    seconds: float  # the wall time of the search
    out_of_time: bool  # the time was up before the first pass over the machines had ended


def maximise_savings(
    cluster: Cluster,
    weights: CompiledObjective,
    max_moves: int,
    seconds: float,
    seed: int = 0,
    *,
    min_ratio: float = DEFAULT_MIN_RATIO,
    budget: float = np.inf,
    stop: Callable[[], bool] = never,
    use_full_model: bool = True,
) -> SavingsPlan:
    """Return the most valuable plan that is found in time.

    Args:
        cluster: the initial cluster, which must have machine prices.
        weights: the objective, which determines the order of the moves.
        max_moves: the maximum number of moves.
        seconds: the time limit.
        seed: the random seed.
        min_ratio: the minimum ratio of savings to disruption, both as fractions of the cluster's totals.
        budget: the maximum total cost of the moves.
        stop: ends the search early once it returns True.
        use_full_model: whether to spend most of the time on the full CP-SAT model, if the cluster is small enough.
    """
    search = _SavingsSearch(cluster, weights, max_moves, seed, min_ratio, budget, stop)
    start_time = clock.tick()

    search_seconds = seconds
    if use_full_model and _fits_full_model(cluster, seconds):
        search_seconds = SEARCH_TIME_FRACTION * seconds
        if _fits_full_model(cluster, SMALL_SEARCH_SECONDS):
            search_seconds = min(search_seconds, SMALL_SEARCH_SECONDS)
    search_deadline = start_time + search_seconds
    deadline = start_time + seconds

    first_moves = search.follow_rule(deadline)
    out_of_time = clock.tick() >= deadline

    best, bound = search.run(first_moves, search_deadline)
    moves = np.array(best.packing.moves, np.int32).reshape(-1, N_MOVE_COLUMNS)
    value = search.value(best)

    if value < bound - EPSILON and search_deadline < deadline and not stop():
        model_moves, model_bound = search.improve_by_model(moves, deadline)
        model_value = search.value_of_moves(model_moves)
        bound = min(bound, model_bound)
        if model_value > value + EPSILON:
            moves = model_moves
            value = model_value

    return SavingsPlan(
        moves=moves,
        emptied=_emptied_machines(cluster, moves),
        price=_net_savings(cluster, moves, cluster.price),
        disruption=float(cluster.cost[moves[:, MOVE_VM]].sum()),
        gap=max(bound - value, 0.0),
        seconds=min(clock.tick(), search_deadline) - start_time,
        out_of_time=out_of_time,
    )


def disruption_of(cluster: Cluster) -> float:
    """Return the disruption of emptying all active machines, in the unit of the VMs' costs."""
    vm_disruption = float(cluster.cost[cluster.active[cluster.bin_of]].sum())
    return vm_disruption + MACHINE_DISRUPTION * max(int(cluster.active.sum()), 1)


def _fits_full_model(cluster: Cluster, seconds: float) -> bool:
    """Return whether the full model can be built in a small part of this time."""
    n_places = cluster.n_vms * cluster.n_pms * int(cluster.n_variants.max(initial=1))
    return n_places < MODEL_PLACES_PER_SECOND * seconds


def _emptied_machines(cluster: Cluster, moves: IntArray) -> IntArray:
    """Return the machines that hold VMs now, and none after the moves."""
    bin_of = cluster.bin_of.copy()
    bin_of[moves[:, MOVE_VM]] = moves[:, MOVE_PM]  # of several moves of a VM, the last one counts
    return np.setdiff1d(cluster.bin_of, bin_of)


def _net_savings(cluster: Cluster, moves: IntArray, prices: Array) -> float:
    """Return the price of the machines that the moves empty, minus that of newly used machines."""
    opened_pms = np.setdiff1d(cluster.after_moves(moves.tolist()).bin_of, cluster.bin_of)
    return float(prices[_emptied_machines(cluster, moves)].sum() - prices[opened_pms].sum())


class _Draft(NamedTuple):
    """A plan under construction."""

    packing: Packing
    is_closed: BoolArray  # [N]  the machine is empty and must stay so
    emptied: list[int]  # the closed machines that this plan has emptied

    def copy(self) -> _Draft:
        return _Draft(self.packing.copy(), self.is_closed.copy(), self.emptied.copy())


class _SavingsSearch:
    """The steps of `maximise_savings`."""

    def __init__(
        self,
        cluster: Cluster,
        weights: CompiledObjective,
        max_moves: int,
        seed: int,
        min_ratio: float,
        budget: float,
        stop: Callable[[], bool],
    ) -> None:
        self.cluster = cluster
        self.compiled_objective = weights
        self.max_moves = max_moves
        self.min_ratio = min_ratio
        self.budget = budget
        self.stop = stop
        self.rng = np.random.default_rng(seed)

        self.n_held = np.bincount(cluster.bin_of, minlength=cluster.n_pms)
        n_fixed = np.bincount(cluster.bin_of[~cluster.can_move], minlength=cluster.n_pms)
        self.candidates = np.flatnonzero(cluster.active & (self.n_held > 0) & (n_fixed == 0))
        self.relative_price: Array = cluster.price / max(float(cluster.price[cluster.active].sum()), EPSILON)
        self.total_disruption = disruption_of(cluster)

        packing = Packing(cluster, weights, np.zeros(cluster.n_vms, np.bool_), max_moves, seed)
        self.initial = _Draft(packing, is_closed=self.n_held == 0, emptied=[])

        self.rule = FewestFirst(cluster, packing.start, max_moves)
        emptying_costs = self._emptying_costs(self.initial)
        self.is_worthwhile = self.relative_price > min_ratio * emptying_costs / self.total_disruption

    def follow_rule(self, deadline: float, price_exponent: float = 1.0, noise: float = 0.0) -> IntArray:
        """Return the moves of `fewest_first`, which takes the machines in the order of their effort over their price.

        Args:
            price_exponent: how much the prices count, from 0 to 1.
            noise: the most that is added at random to the effort of a machine, in moves.
        """
        efforts = self.rule.efforts + noise * self.rng.random(self.cluster.n_pms)
        ranks = efforts / np.maximum(self.relative_price, EPSILON) ** price_exponent
        return self.rule.empty_in_order(ranks, self.is_worthwhile, deadline)

    def run(self, first_moves: IntArray, deadline: float) -> tuple[_Draft, float]:
        """Return the best plan found from the rule's moves and by packing, and an upper bound on the value."""
        best = self._empty_greedily(self._best_pass(first_moves, deadline), deadline)
        best = max(best, self._empty_greedily(self.initial, deadline), key=self.value)

        # Try the machines that would be best if VMs were divisible, with more and more headroom.
        bound = np.inf
        for room_fraction in FIRST_ROOM_FRACTIONS:
            is_true_bound = room_fraction == 1
            if not is_true_bound and self._is_out_of_time(deadline):
                break
            machines, relaxed_value = self._solve_relaxation(room_fraction)
            if is_true_bound:
                bound = relaxed_value
            best = max(best, self._empty_greedily(self.initial, deadline, preferred=machines), key=self.value)

        while best.emptied and self.value(best) < bound - EPSILON and not self._is_out_of_time(deadline):
            draft = self._perturb(best, deadline)
            best = max(best, self._empty_greedily(draft, deadline, RATIO_NOISE), key=self.value)
        return best, bound

    def value(self, draft: _Draft) -> float:
        """Return the value of a draft, or -inf if it exceeds the budget."""
        cost = self._cost(draft)
        if cost > self.budget:
            return -np.inf
        return float(self.relative_price[draft.emptied].sum()) - self.min_ratio * cost / self.total_disruption

    def value_of_moves(self, moves: IntArray) -> float:
        """Return the value of any moves, or -inf if they exceed a limit."""
        cost = float(self.cluster.cost[moves[:, MOVE_VM]].sum())
        if cost > self.budget + EPSILON or len(moves) > self.max_moves:
            return -np.inf
        return _net_savings(self.cluster, moves, self.relative_price) - self.min_ratio * cost / self.total_disruption

    def improve_by_model(self, moves: IntArray, deadline: float) -> tuple[IntArray, float]:
        """Return the moves that the full model finds when it starts from these, and an upper bound on the value."""
        cluster = self.cluster
        in_use = self.n_held > 0
        weights = self.compiled_objective._replace(move_price=1.0)  # with a price, classes differ in their cost

        # An empty machine may replace a more expensive one, unless its price is unknown.
        vm_classes = vm_classes_of(cluster, weights)
        vm_classes = vm_classes._replace(may_enter=vm_classes.may_enter & (in_use | (self.relative_price > 0)))

        coefficients = coefficients_of(cluster, weights)
        move_price = self.min_ratio / self.total_disruption
        coefficients = coefficients._replace(chunk_gain=np.zeros_like(coefficients.chunk_gain), move_price=move_price)

        start = cluster.after_moves(moves.tolist())
        result = solve_model(
            cluster,
            weights,
            coefficients,
            vm_classes,
            self.max_moves,
            deadline,
            hint=counts_of(vm_classes, start.bin_of, start.variant_of),
            workers=1,
            emptied_gains=self.relative_price,
            budget=self.budget,
        )
        if result is None:
            return moves, np.inf

        if result.counts is not None:
            moves = order_moves(cluster, self.compiled_objective, *placement_of(cluster, vm_classes, result.counts))
        # The model counts these machines too
        already_saved = float(self.relative_price[cluster.active & ~in_use].sum())
        return moves, result.bound - already_saved

    def _is_out_of_time(self, deadline: float) -> bool:
        return clock.tick() >= deadline or self.stop()

    def _best_pass(self, first_moves: IntArray, deadline: float) -> _Draft:
        """Return the best of the rule's first moves, its passes in other orders, and no moves at all."""
        passes_deadline = clock.tick() + RULE_TIME_FRACTION * (deadline - clock.now())
        passes = [first_moves[:0], first_moves]
        for _ in range(min(PASSES_PER_CANDIDATE * len(self.candidates), MAX_RULE_PASSES)):
            if clock.charge(SECONDS_PER_PASS) >= passes_deadline or self.stop():
                break
            passes.append(self.follow_rule(passes_deadline, self.rng.random(), MAX_EFFORT_NOISE * self.rng.random()))
        moves = max(passes, key=self.value_of_moves)

        draft = self.initial.copy()
        draft.packing.make([(vm, pm, variant) for vm, pm, variant in moves.tolist()])
        draft.emptied.extend(_emptied_machines(self.cluster, moves).tolist())
        draft.is_closed[draft.emptied] = True
        return draft

    def _cost(self, draft: _Draft) -> float:
        return float(sum(self.cluster.cost[vm] for vm, _, _ in draft.packing.moves))

    def _empty_greedily(
        self, draft: _Draft, deadline: float, noise: float = 0.0, preferred: LongArray | None = None
    ) -> _Draft:
        """Empty further machines while that raises the value: `preferred` ones first, then by price over cost."""
        candidates = self.candidates
        is_preferred = np.isin(candidates, candidates if preferred is None else preferred)
        is_untried = ~draft.is_closed
        noisy_prices = self.relative_price * np.exp(self.rng.normal(0.0, noise, self.cluster.n_pms))
        value = self.value(draft)

        while not self._is_out_of_time(deadline):
            costs = self._emptying_costs(draft)
            is_eligible = is_untried[candidates] & self._viable_candidates(draft, costs)
            if not is_eligible.any():
                break

            ratios = (noisy_prices / np.maximum(costs, EPSILON))[candidates]
            pm = int(candidates[np.lexsort((-ratios, ~is_preferred, ~is_eligible))[0]])
            is_untried[pm] = False

            extended_draft = self._empty_one(draft, pm, deadline)
            if extended_draft is not None and self.value(extended_draft) > value + EPSILON:
                draft = extended_draft
                value = self.value(extended_draft)
        return draft

    def _emptying_costs(self, draft: _Draft) -> Array:
        """Return the extra move cost of emptying each machine, [N]. VMs that have already moved add nothing."""
        bin_of = draft.packing.current.vms[:, BIN]
        is_at_home = bin_of == self.cluster.bin_of
        costs: Array = np.bincount(bin_of, self.cluster.cost * is_at_home, self.cluster.n_pms)
        return costs

    def _viable_candidates(self, draft: _Draft, emptying_costs: Array) -> BoolArray:
        """Return a mask of the candidates that are worth emptying and within the capacity and cost limits."""
        cluster = self.cluster
        costs = emptying_costs[self.candidates]
        open_capacity = cluster.capacity[:, cluster.active & ~draft.is_closed].sum(axis=1, dtype=np.int64)
        total_free = open_capacity - cluster.used[:, cluster.active].sum(axis=1)

        has_room = (cluster.capacity[:, self.candidates] <= total_free[:, None]).all(axis=0)
        is_affordable = self._cost(draft) + costs <= self.budget + EPSILON
        is_worthwhile = self.relative_price[self.candidates] > self.min_ratio * costs / self.total_disruption
        mask: BoolArray = has_room & is_affordable & is_worthwhile
        return mask

    def _empty_one(self, draft: _Draft, pm: int, deadline: float) -> _Draft | None:
        """Return the draft with one more machine emptied, or None if its VMs find no room."""
        clock.charge(SECONDS_PER_ATTEMPT)
        draft = draft.copy()
        draft.is_closed[pm] = True
        draft.emptied.append(pm)

        packing = draft.packing
        vms = np.flatnonzero(packing.current.vms[:, BIN] == pm)
        if len(vms) == 0:
            return draft

        largest_vm = int(vms[np.argmax(packing.size[vms])])
        pms = packing.select_machines(largest_vm, draft.is_closed)
        return draft if packing.pack(vms.tolist(), pms, TRIALS_FOR_ONE_MACHINE, deadline, self.stop) else None

    def _perturb(self, best: _Draft, deadline: float) -> _Draft:
        """Return a draft from which `_empty_greedily` may find a better plan than the best."""
        if best.packing.is_large:
            return best

        room_fraction = self.rng.uniform(*ROOM_FRACTION_RANGE)
        machines, _ = self._solve_relaxation(room_fraction, self.value(best), VALUE_NOISE)
        if len(machines):
            return self._empty_together(machines, deadline)
        return self._reopen_some(best, deadline)

    def _empty_together(self, machines: LongArray, deadline: float) -> _Draft:
        """Return the draft that empties these machines, or the initial one if their VMs find no room."""
        draft = self.initial.copy()
        draft.is_closed[machines] = True
        draft.emptied.extend(machines.tolist())

        packing = draft.packing
        vms = np.flatnonzero(np.isin(packing.current.vms[:, BIN], machines)).tolist()
        pms = packing.select_machines(vms[0], draft.is_closed)
        return draft if packing.pack(vms, pms, TRIALS_FOR_SEVERAL_MACHINES, deadline, self.stop) else self.initial

    def _reopen_some(self, draft: _Draft, deadline: float) -> _Draft:
        """Return the draft with a few of its emptied machines open again, and VMs back on them."""
        draft = draft.copy()
        shuffled_pms = self.rng.permutation(draft.emptied)
        for pm in shuffled_pms[: self.rng.integers(1, MAX_REOPENED + 1)].tolist():
            draft.is_closed[pm] = False
            draft.emptied.remove(pm)

        pms = draft.packing.select_machines(0, draft.is_closed)
        draft.packing.pack([], pms, TRIALS_FOR_ONE_MACHINE, deadline)
        return draft

    def _solve_relaxation(
        self, room_fraction: float, min_value: float = -np.inf, noise: float = 0.0
    ) -> tuple[LongArray, float]:
        """Choose the best machines to empty, treating the cluster's free capacity as a single pool.

        Args:
            room_fraction: the fraction of that pool that may be used.
            min_value: the value to beat. If no choice beats it, no machines are returned.
            noise: the standard deviation of the log-normal noise on the machines' values.

        Returns:
            The machines, and an upper bound on their value.
        """
        from scipy.optimize import Bounds, LinearConstraint

        cluster = self.cluster
        candidates = self.candidates
        if len(candidates) == 0:
            return candidates, 0.0

        costs = np.bincount(cluster.bin_of, weights=cluster.cost, minlength=cluster.n_pms)[candidates]
        values = self.relative_price[candidates] - self.min_ratio * costs / self.total_disruption
        total_free = (cluster.capacity - cluster.used)[:, cluster.active].sum(axis=1, dtype=np.int64)

        matrix = np.vstack([cluster.capacity[:, candidates], self.n_held[candidates], costs, -values])
        limits = [*(room_fraction * total_free), self.max_moves, self.budget, -min_value - EPSILON]
        result = run_milp(
            -values * np.exp(self.rng.normal(0.0, noise, len(values))),
            RELAXATION_SECONDS,
            constraints=LinearConstraint(matrix, -np.inf, limits),
            integrality=np.ones(len(candidates)),
            bounds=Bounds(0, 1),
        )
        if result.x is None:
            return candidates[:0], np.inf
        return candidates[result.x > 0.5], -float(result.mip_dual_bound)

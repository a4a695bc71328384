"""The complete problem as one CP-SAT model, for any machines, resources and groups. It is slower than `columns.py`.

There is one integer variable for each VM class, machine and variant; see `vm_classes.py`. CP-SAT needs integer
coefficients, so gains are counted in steps. OR-Tools is slow to import, and is imported on first use.
"""

from fractions import Fraction
from math import lcm
from typing import TYPE_CHECKING, NamedTuple

import numpy as np
from numba.core.compiler_lock import global_compiler_lock

from allocenv.core import Array, LongArray
from allocenv.core.solving import clock
from allocenv.core.solving.mip import run_cp_sat
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.reward.objective import Coefficients, CompiledObjective, chunks_of, term_rows
from allocenv.problems.vm.solvers.exact.vm_classes import FEW_PLACES, FIXED, VMClasses
from allocenv.utils.pause import paused

if TYPE_CHECKING:
    from ortools.sat.python.cp_model import IntVar, LinearExprT

MAX_PLACES = 300_000  # see `VMClasses.n_places`
BUILD_SECONDS_PER_PLACE = 8e-5  # an upper estimate

MAX_DENOMINATOR = 1_000  # the largest denominator tried for the gains' common step
FALLBACK_STEP = 2.0**-32  # gains without a common step are rounded to multiples of this
COST_SCALE = 1_000  # costs are multiplied by this and rounded
ROUNDING_SLACK = 1e-6  # keeps rounding errors from tipping a limit over to the next integer


class ModelResult(NamedTuple):
    """The result of one run of CP-SAT."""

    counts: LongArray | None  # [Q, N, V]  the best plan; None if none was found
    bound: float  # an upper bound on gain minus price or, with a goal, a lower bound on the number of moves


def common_step(values: Array) -> float:
    """Return the largest step `1 / n` that divides all values, or 0 if there is none with n <= MAX_DENOMINATOR."""
    denominator = 1
    for value in values.tolist():
        fraction = Fraction(value).limit_denominator(MAX_DENOMINATOR)
        if abs(float(fraction) - value) > 1e-12:
            return 0.0
        denominator = lcm(denominator, fraction.denominator)
    return 1.0 / denominator if denominator <= MAX_DENOMINATOR else 0.0


def solve_model(
    cluster: Cluster,
    weights: CompiledObjective,
    coefficients: Coefficients,
    vm_classes: VMClasses,
    max_moves: int,
    deadline: float,
    hint: LongArray,
    goal: float | None = None,
    bound: float | None = None,
    workers: int = 2,
    emptied_gains: Array | None = None,
    budget: float = np.inf,
) -> ModelResult | None:
    """Find the plan with the largest gain minus price or, given a goal, the fewest moves that reach it.

    Args:
        cluster: the initial cluster.
        weights: the objective.
        coefficients: the objective's gains and move price.
        vm_classes: the cluster's VMs, grouped into classes.
        max_moves: the maximum number of displaced VMs.
        deadline: the time of the `clock` at which to stop.
        hint: the counts [Q, N, V] of a plan to start from.
        goal: a gain to reach. If the classes have costs, their total times COST_SCALE is minimised instead of the
            moves.
        bound: a known value of `ModelResult.bound`.
        workers: the number of CP-SAT threads.
        emptied_gains: the gain of emptying each machine, [N], if it varies by machine.
        budget: the maximum total cost of the moves.

    Returns:
        None if the model would be too large, or if building it would take all the time.
    """
    n_places = vm_classes.n_places
    build_seconds = n_places * BUILD_SECONDS_PER_PLACE
    if n_places > MAX_PLACES or clock.tick() + build_seconds > deadline:
        return None
    with global_compiler_lock, paused():  # the import does not count against the time limit
        from ortools.sat.python import cp_model  # noqa: F401

    model = Model(cluster, weights, coefficients, vm_classes, max_moves, emptied_gains)
    if goal is None:
        model.maximise_net_gain(bound)
    else:
        model.minimise_cost_to_goal(goal, bound)
    if np.isfinite(budget):
        model.limit_cost(budget)
    now = clock.charge(build_seconds)
    result = model.solve(deadline - now - build_seconds / 2, hint, workers)

    # Among the optimal plans of a small cluster, prefer the shortest.
    moves_are_free = goal is None and coefficients.move_price == 0
    if result.counts is not None and model.is_proven and moves_are_free and n_places <= FEW_PLACES:
        model.minimise_moves_at_same_gain()
        shortest = model.solve(deadline - clock.tick(), result.counts, workers)
        if shortest.counts is not None:
            result = result._replace(counts=shortest.counts)
    return result


class _Place(NamedTuple):
    """The variable for the number of VMs of one class that end on a machine as one variant."""

    vm_class: int
    pm: int
    variant: int
    n_vms: "IntVar"


class _Departure(NamedTuple):
    """The variable for the number of VMs that leave a place."""

    vm_class: int
    variant: int
    n_initial: int
    n_leaving: "IntVar"


class _Usage(NamedTuple):
    """The movable VMs' usage of one resource on one machine: `counts` weighted by `demands`, at most `limit`."""

    counts: list["IntVar"]
    demands: list[int]
    limit: int


class Model:
    """The variables and constraints. Choose an objective, then call `solve`. For the arguments, see `solve_model`."""

    def __init__(
        self,
        cluster: Cluster,
        weights: CompiledObjective,
        coefficients: Coefficients,
        vm_classes: VMClasses,
        max_moves: int,
        emptied_gains: Array | None = None,
    ) -> None:
        from ortools.sat.python import cp_model

        self.model = cp_model.CpModel()
        self._weighted_sum = cp_model.LinearExpr.weighted_sum

        self.cluster = cluster
        self.compiled_objective = weights
        self.coefficients = coefficients
        self.vm_classes = vm_classes
        self.free = cluster.capacity.astype(np.int64) - cluster.used  # [R, N]
        self.demand = cluster.demand[vm_classes.shape].astype(np.int64)  # [Q, V, R]
        self.scaled_costs = np.round(vm_classes.cost * COST_SCALE).astype(np.int64)  # [Q]

        self.has_machine_prices = emptied_gains is not None
        self.emptied_gains = (
            np.full(cluster.n_pms, coefficients.emptied_gain) if emptied_gains is None else emptied_gains
        )
        step = common_step(
            np.unique([*coefficients.chunk_gain, *self.emptied_gains, *(coefficients.move_price * vm_classes.cost)])
        )
        self.step = step or FALLBACK_STEP
        self.is_rounded = not step

        self.places: list[list[_Place]] = [[] for _ in range(cluster.n_pms)]
        self.departures: list[list[_Departure]] = [[] for _ in range(cluster.n_pms)]
        self.move_terms: list[tuple[int, LinearExprT]] = []  # (class, number of its VMs that leave one place)
        self.is_emptied: dict[int, IntVar] = {}  # by machine; only with `has_machine_prices`

        self._add_places()
        self._add_capacities()
        self._add_groups()
        self.gain = self._build_gain()
        self.n_moves = sum(n_leaving for _, n_leaving in self.move_terms)
        self.model.add(self.n_moves <= max_moves)

        self.has_goal = False
        self.is_proven = False  # whether the last run proved optimality
        self.last_gain = 0  # the last run's gain, in steps

    # Objectives

    def maximise_net_gain(self, upper_bound: float | None) -> None:
        """Maximise the gain minus the price of the moves."""
        move_price = self.coefficients.move_price
        price = 0
        if move_price:
            price = sum(
                self._in_steps(move_price * self.vm_classes.cost[vm_class]) * count
                for vm_class, count in self.move_terms
            )

        if upper_bound is not None:
            limit = upper_bound / self.step + self._max_rounding_error() + ROUNDING_SLACK
            self.model.add(self.gain - price <= int(np.floor(limit)))
        self.model.maximize(self.gain - price)

    def minimise_cost_to_goal(self, goal: float, min_moves: float | None) -> None:
        """Require a gain of `goal`, and minimise the cost of the moves, or their number if they have no cost."""
        self.has_goal = True
        self.model.add(self.gain >= int(np.ceil(goal / self.step - ROUNDING_SLACK)))
        if min_moves is not None:
            self.model.add(self.n_moves >= int(min_moves))

        if self.scaled_costs.any():
            self.model.minimize(sum(int(self.scaled_costs[vm_class]) * count for vm_class, count in self.move_terms))
        else:
            self.model.minimize(self.n_moves)

    def minimise_moves_at_same_gain(self) -> None:
        """Require the gain of the last run, and minimise the number of moves."""
        self.model.add(self.gain >= self.last_gain)
        self.model.clear_hints()
        self.model.minimize(self.n_moves)

    def limit_cost(self, budget: float) -> None:
        """Limit the total cost of the moves."""
        limit = int(budget * COST_SCALE + ROUNDING_SLACK)
        counts = [count for _, count in self.move_terms]
        costs = [int(self.scaled_costs[vm_class]) for vm_class, _ in self.move_terms]
        self.model.add(self._weighted_sum(counts, costs) <= limit)

        # Redundant, but it helps the solver: an emptied machine costs all its VMs.
        emptying_costs = np.einsum("qnv,q->n", self.vm_classes.counts, self.scaled_costs)
        self.model.add(sum(int(emptying_costs[pm]) * emptied for pm, emptied in self.is_emptied.items()) <= limit)

    # Solving

    def solve(self, seconds: float, hint: LongArray, workers: int) -> ModelResult:
        """Run CP-SAT, starting from the plan with the counts `hint`, [Q, N, V]."""
        from ortools.sat.python import cp_model

        self._add_hints(hint)
        solver = cp_model.CpSolver()
        solver.parameters.num_workers = workers
        solver.parameters.random_seed = 0
        status = run_cp_sat(solver, self.model, seconds)

        if status == cp_model.INFEASIBLE:
            return ModelResult(None, np.inf if self.has_goal else -np.inf)
        if status not in (cp_model.OPTIMAL, cp_model.FEASIBLE):  # CP-SAT then reports a meaningless bound of 0
            return ModelResult(None, 0.0 if self.has_goal else np.inf)

        self.is_proven = status == cp_model.OPTIMAL
        self.last_gain = solver.value(self.gain)

        bound = float(solver.best_objective_bound)
        if not self.has_goal:
            bound = (bound + self._max_rounding_error()) * self.step

        counts = np.zeros_like(self.vm_classes.counts)
        for places in self.places:
            for place in places:
                counts[place.vm_class, place.pm, place.variant] = solver.value(place.n_vms)
        return ModelResult(counts, bound)

    def _add_hints(self, counts: LongArray) -> None:
        for places in self.places:
            for place in places:
                self.model.add_hint(place.n_vms, int(counts[place.vm_class, place.pm, place.variant]))
        if not self.is_emptied:
            return

        # CP-SAT starts from a hint only if it is complete.
        for pm, emptied in self.is_emptied.items():
            self.model.add_hint(emptied, not counts[:, pm].any())
        for pm, departures in enumerate(self.departures):
            for vm_class, variant, n_initial, n_leaving in departures:
                self.model.add_hint(n_leaving, max(n_initial - int(counts[vm_class, pm, variant]), 0))

    # Variables and constraints

    def _add_places(self) -> None:
        """Add the variables of each class, and require that all its VMs are somewhere."""
        vm_classes = self.vm_classes
        for vm_class, shape in enumerate(vm_classes.shape):
            n_total = int(vm_classes.counts[vm_class].sum())
            variables = []

            for pm in np.flatnonzero(vm_classes.may_enter[vm_class] | vm_classes.counts[vm_class].any(axis=1)).tolist():
                for variant in range(int(self.cluster.n_variants[shape])):
                    max_count = int(vm_classes.counts[vm_class, pm, variant])
                    if vm_classes.may_enter[vm_class, pm]:
                        max_count = self._max_count(vm_class, pm, variant, n_total)
                    if max_count != 0:
                        variables.append(self._add_place(vm_class, pm, variant, max_count))

            self.model.add(sum(variables) == n_total)

    def _add_place(self, vm_class: int, pm: int, variant: int, max_count: int) -> "IntVar":
        n_vms = self.model.new_int_var(0, max_count, "")
        self.places[pm].append(_Place(vm_class, pm, variant, n_vms))

        n_initial = int(self.vm_classes.counts[vm_class, pm, variant])
        if self.has_machine_prices and n_initial == max_count:  # nothing can arrive, so no variable is needed
            self.move_terms.append((vm_class, n_initial - n_vms))
        elif n_initial:
            n_leaving = self.model.new_int_var(0, n_initial, "")
            self.model.add(n_vms + n_leaving >= n_initial)
            self.move_terms.append((vm_class, n_leaving))
            self.departures[pm].append(_Departure(vm_class, variant, n_initial, n_leaving))
        return n_vms

    def _max_count(self, vm_class: int, pm: int, variant: int, n_total: int) -> int:
        """Return how many of the class's `n_total` VMs fit on the machine once all other movable VMs have left it."""
        demand = self.demand[vm_class, variant]
        room = self.free[:, pm] + np.einsum("qv,qvr->r", self.vm_classes.counts[:, pm], self.demand)
        return int((room[demand > 0] // demand[demand > 0]).min(initial=n_total))

    def _usage(self, pm: int, resource: int) -> _Usage:
        counts = []
        demands = []
        for place in self.places[pm]:
            demand = int(self.demand[place.vm_class, place.variant, resource])
            if demand:
                counts.append(place.n_vms)
                demands.append(demand)

        initial_use = int(np.einsum("qv,qv->", self.vm_classes.counts[:, pm], self.demand[:, :, resource]))
        return _Usage(counts, demands, limit=int(self.free[resource, pm]) + initial_use)

    def _add_capacities(self) -> None:
        for pm in range(self.cluster.n_pms):
            for resource in range(len(self.free)):
                counts, demands, limit = self._usage(pm, resource)
                if counts:
                    self.model.add(self._weighted_sum(counts, demands) <= limit)

    def _add_groups(self) -> None:
        """Require that no domain that receives a member of a group ends above the group's limit."""
        cluster = self.cluster
        for group, limit in enumerate(cluster.group_limit.tolist()):
            domain_of = cluster.domains[cluster.group_scope[group]]
            n_domains = int(domain_of.max()) + 1

            is_member = (cluster.group_of == group).any(axis=1)
            is_fixed_member = is_member & (self.vm_classes.vm_class_of == FIXED)
            n_initial = np.bincount(domain_of[cluster.bin_of[is_member]], minlength=n_domains)
            n_fixed = np.bincount(domain_of[cluster.bin_of[is_fixed_member]], minlength=n_domains)

            for domain in range(n_domains):
                domain_pms = np.flatnonzero(domain_of == domain)
                domain_places = [place for pm in domain_pms for place in self.places[pm]]
                places = [place for place in domain_places if self.vm_classes.in_group[place.vm_class, group]]
                if places:
                    self._limit_members(places, limit, int(n_initial[domain]), int(n_fixed[domain]))

    def _limit_members(self, places: list[_Place], limit: int, n_initial: int, n_fixed: int) -> None:
        n_members = sum(place.n_vms for place in places) + n_fixed
        if n_initial <= limit:
            self.model.add(n_members <= limit)
            return

        # A domain that starts above the limit may stay so, as long as no member arrives.
        has_arrivals = self.model.new_bool_var("")
        for vm_class, pm, variant, n_vms in places:
            self.model.add(n_vms <= int(self.vm_classes.counts[vm_class, pm, variant])).only_enforce_if(~has_arrivals)
        self.model.add(n_members <= limit).only_enforce_if(has_arrivals)

    # The gain

    def _build_gain(self) -> "LinearExprT":
        """Return the gain of all active machines, in steps."""
        terms = []
        weights = []
        constant = 0

        for pm in np.flatnonzero(self.cluster.active).tolist():
            if not self.places[pm]:  # nothing can change here
                constant += self._constant_gain(pm)
                continue

            for term, gain in enumerate(self.coefficients.chunk_gain.tolist()):
                if gain > 0:
                    terms.append(self._add_chunk_count(pm, term))
                    weights.append(self._in_steps(gain))

            if self.emptied_gains[pm] and not self._holds_fixed_vm(pm):
                terms.append(self._add_emptied_flag(pm))
                weights.append(self._in_steps(self.emptied_gains[pm]))

        return self._weighted_sum(terms, weights) + constant

    def _constant_gain(self, pm: int) -> int:
        """Return the gain, in steps, of a machine that no VM can enter or leave."""
        chunk_gain = float(self.coefficients.chunk_gain @ chunks_of(self.compiled_objective, self.free[:, [pm]])[:, 0])
        holds_vms = (self.cluster.bin_of == pm).any()
        emptied_gain = 0.0 if holds_vms else self.emptied_gains[pm]
        return self._in_steps(chunk_gain + emptied_gain)

    def _holds_fixed_vm(self, pm: int) -> bool:
        return bool((self.vm_classes.vm_class_of[self.cluster.bin_of == pm] == FIXED).any())

    def _add_chunk_count(self, pm: int, term: int) -> "LinearExprT":
        """Return an expression that is at most the machine's chunks of a term. Maximising raises it to that number."""
        chunk = int(self.compiled_objective.term_chunk[term])

        per_cell = []
        for resource in term_rows(self.compiled_objective, term):
            counts, demands, limit = self._usage(pm, resource)
            n_chunks = self.model.new_int_var(0, max(limit // chunk, 0), "")
            self.model.add(self._weighted_sum([*counts, n_chunks], [*demands, chunk]) <= limit)
            per_cell.append(n_chunks)
        if self.compiled_objective.term_nodes[term] != 2:
            return sum(per_cell)

        # The two halves of a chunk must lie on different cells.
        n_pairs = self.model.new_int_var(0, int(self.cluster.capacity.max()), "")
        self.model.add(2 * n_pairs <= sum(per_cell))
        for n_chunks in per_cell:
            self.model.add(n_pairs <= sum(per_cell) - n_chunks)
        return n_pairs

    def _add_emptied_flag(self, pm: int) -> "IntVar":
        """Return a variable that can be true only if the machine holds no VM."""
        emptied = self.model.new_bool_var("")

        for resource in range(len(self.free)):  # in this form, the linear relaxation is tight
            counts, demands, limit = self._usage(pm, resource)
            if counts:
                self.model.add(self._weighted_sum([*counts, emptied], [*demands, limit]) <= limit)

        for place in self.places[pm]:
            if not self.has_machine_prices or not self.demand[place.vm_class].any():
                self.model.add(place.n_vms == 0).only_enforce_if(emptied)

        if self.has_machine_prices:
            for departure in self.departures[pm]:  # redundant, but it helps the solver
                self.model.add(departure.n_leaving >= departure.n_initial * emptied)
            self.is_emptied[pm] = emptied
        return emptied

    def _in_steps(self, gain: float) -> int:
        return round(gain / self.step)

    def _max_rounding_error(self) -> float:
        """Return by how many steps the rounded gain minus price can differ from the true one."""
        if not self.is_rounded:
            return 0.0
        max_chunks = chunks_of(self.compiled_objective, self.cluster.capacity.astype(np.int64)).sum()
        return 0.5 * (float(max_chunks) + self.cluster.n_pms + len(self.move_terms))

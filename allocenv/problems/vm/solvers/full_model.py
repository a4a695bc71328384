"""The complete problem as one CP-SAT model: any machine, resource, objective and group. Slower than column generation.

VMs of one kind have the same shape, permitted machines, cost (if moves have a price) and anti-affinity groups. Swapping
two of them changes nothing, so an assignment is a count per kind, machine and variant, and the model has one integer
variable for each instead of one binary per VM, machine and variant. The number of moves is the net number of VMs that
leave each (machine, variant). OR-Tools is imported on first use.
"""

from fractions import Fraction
from math import lcm
from typing import Any, NamedTuple

import numpy as np
from numba.core.compiler_lock import global_compiler_lock

from allocenv.core import Array, LongArray
from allocenv.core.clock import perf_counter
from allocenv.core.mip import run_cp_sat
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.objective import Coefficients, Rules, chunks_of, term_rows
from allocenv.problems.vm.solvers.kinds import FEW_PLACES, FIXED, Kinds
from allocenv.utils.pause import paused

MAX_PLACES = 300_000  # of kinds of VMs on machines
BUILDING = 8e-5  # maximum seconds per place to build the model
SCALE = 2.0**32  # gains without a common step are rounded to multiples of 1 / SCALE
COARSEST = 1_000  # largest denominator of a common step of gains


def costs_of(kinds: Kinds) -> LongArray:
    """Return the cost of moving a VM of each kind, in parts of 1 / COARSEST: [Q]."""
    return np.round(kinds.cost * COARSEST).astype(np.int64)


def grid_of(values: Array) -> float:
    """Return the largest step that divides all values, or 0 if there is none of at least 1/1000."""
    fractions = [Fraction(float(v)).limit_denominator(COARSEST) for v in values if v != 0]
    if any(abs(float(f) - v) > 1e-12 for f, v in zip(fractions, (v for v in values if v != 0), strict=True)):
        return 0.0
    denominator = lcm(*(f.denominator for f in fractions))
    return 1.0 / denominator if denominator <= COARSEST else 0.0


class Found(NamedTuple):
    """Result of CP-SAT."""

    after: LongArray | None  # [Q, N, V]  counts of the best plan; None: not found
    bound: float  # upper bound of gain minus price, or lower bound of the moves to the goal


def solve_model(
    cluster: Cluster,
    rules: Rules,
    worth: Coefficients,
    kinds: Kinds,
    max_moves: int,
    deadline: float,
    hint: LongArray,
    goal: float | None = None,
    bound: float | None = None,
    workers: int = 2,
    emptied: Array | None = None,
    budget: float = np.inf,
) -> Found | None:
    """Return the plan with the largest gain minus price or, with `goal` (a gain), the fewest moves that reach it.

    If kinds have costs, moves to the goal are not as few as possible, but cost as little, in parts of 1 / COARSEST.

    `hint` holds the counts [Q, N, V] of a plan to start from; `bound` is a known bound of the same quantity. `emptied`
    is the gain of emptying each machine [N], if they differ, and `budget` the highest total cost of the moves. Returns
    None if there are more than 300,000 places for kinds, or so many that building the model would take all the time.
    """
    places = kinds.n_places
    if places > MAX_PLACES or perf_counter() + places * BUILDING > deadline:
        return None
    with global_compiler_lock, paused():  # the import does not count against the time limit
        from ortools.sat.python import cp_model  # noqa: F401
    model = Model(cluster, rules, worth, kinds, max_moves, goal, bound, emptied)
    if np.isfinite(budget):
        model.limit_cost(budget)
    found = model.solve(deadline - perf_counter() - places * BUILDING / 2, hint, workers)
    if found.after is not None and model.is_proven and places <= FEW_PLACES and goal is None and worth.move == 0:
        model.keep_gain_and_minimise_moves()  # the fewest of the best plans
        fewer = model.solve(deadline - perf_counter(), found.after, workers)
        found = found if fewer.after is None else found._replace(after=fewer.after)
    return found


class Model:
    """The complete model. It maximises gain minus price or, with `goal`, minimises the moves that reach it."""

    def __init__(
        self,
        cluster: Cluster,
        rules: Rules,
        worth: Coefficients,
        kinds: Kinds,
        max_moves: int,
        goal: float | None,
        bound: float | None,
        emptied: Array | None = None,
    ) -> None:
        from ortools.sat.python import cp_model

        self.cp, self.model = cp_model, cp_model.CpModel()
        self.cluster, self.rules, self.worth, self.kinds = cluster, rules, worth, kinds
        self.free = cluster.capacity.astype(np.int64) - cluster.used
        self.demand = cluster.demand[kinds.shape].astype(np.int64)  # [Q, V, R]
        self.places: list[list[tuple[int, int, Any]]] = [[] for _ in range(cluster.n_pms)]  # (kind, variant, count)
        self.left: list[tuple[int, Any]] = []  # (kind, number of leaving VMs)
        # Of each machine: (kind, variant, VMs there, number leaving)
        self.leaves: list[list[tuple[int, int, int, Any]]] = [[] for _ in range(cluster.n_pms)]
        self.empty: dict[int, Any] = {}  # machine -> whether it is emptied
        self.is_priced = emptied is not None
        self.emptied = np.full(cluster.n_pms, worth.emptied) if emptied is None else emptied
        grid = grid_of(np.unique([*worth.chunk, *self.emptied, *(worth.move * kinds.cost)]))
        self.step, self.is_rounded = grid or 1 / SCALE, not grid
        self._add_places()
        self._add_capacity()
        self._add_groups()
        self.gain = self._gain()
        self.moves = sum(x for _, x in self.left)
        self.model.add(self.moves <= max_moves)
        self.goal = goal
        self.is_proven, self.reached = False, 0  # by the last run
        if goal is not None:
            self.model.add(self.gain >= int(np.ceil(goal / self.step - 1e-6)))
            if bound is not None:
                self.model.add(self.moves >= int(bound))
            costs = costs_of(kinds)
            self.model.minimize(sum(int(costs[q]) * x for q, x in self.left) if costs.any() else self.moves)
        else:
            price = sum(self._whole(worth.move * kinds.cost[q]) * x for q, x in self.left if worth.move)
            if bound is not None:
                self.model.add(self.gain - price <= int(np.floor(bound / self.step + self._rounding() + 1e-6)))
            self.model.maximize(self.gain - price)

    def limit_cost(self, budget: float) -> None:
        """Limit the total cost of the moves."""
        costs = costs_of(self.kinds)[[q for q, _ in self.left]].tolist()
        self.model.add(
            self.cp.LinearExpr.weighted_sum([x for _, x in self.left], costs) <= int(budget * COARSEST + 1e-6)
        )
        leaving = np.einsum("qnv,q->n", self.kinds.before, np.round(self.kinds.cost * COARSEST))  # implied
        self.model.add(sum(int(leaving[n]) * empty for n, empty in self.empty.items()) <= int(budget * COARSEST + 1e-6))

    def keep_gain_and_minimise_moves(self) -> None:
        """Require the gain of the last run."""
        self.model.add(self.gain >= self.reached)
        self.model.clear_hints()
        self.model.minimize(self.moves)

    def _whole(self, gain: float) -> int:
        return round(gain / self.step)

    def _add_places(self) -> None:
        """Add the counts of each kind on each machine as each variant, and the numbers of leaving VMs."""
        kinds, model = self.kinds, self.model
        supply = kinds.before.sum((1, 2))
        for q, shape in enumerate(kinds.shape):
            here = kinds.before[q]
            everywhere = []
            for n in np.flatnonzero(kinds.enters[q] | here.any(1)):
                for v in range(int(self.cluster.n_variants[shape])):
                    high = int(min(self._most(q, int(n), v), supply[q]) if kinds.enters[q, n] else here[n, v])
                    if high == 0:
                        continue
                    count = model.new_int_var(0, high, "")
                    self.places[n].append((q, v, count))
                    everywhere.append(count)
                    if self.is_priced and high == here[n, v]:
                        self.left.append((q, high - count))
                        self.leaves[n].append((q, v, high, None))
                    elif here[n, v]:
                        leave = model.new_int_var(0, int(here[n, v]), "")
                        model.add(count + leave >= int(here[n, v]))
                        self.left.append((q, leave))
                        self.leaves[n].append((q, v, int(here[n, v]), leave))
            model.add(sum(everywhere) == int(supply[q]))

    def _most(self, q: int, n: int, v: int) -> int:
        """Return how many VMs of the kind fit on the machine after all other movable VMs have left."""
        need = self.demand[q, v]
        room = self.free[:, n] + np.einsum("qv,qvr->r", self.kinds.before[:, n], self.demand)
        return int((room[need > 0] // need[need > 0]).min(initial=int(self.kinds.before[q].sum())))

    def _use(self, n: int, r: int) -> tuple[list[Any], list[int], int]:
        """Return the use of resource r on machine n by movable VMs.

        Returns the variables, their sizes, and the amount available to them.
        """
        terms = [(x, int(self.demand[q, v, r])) for q, v, x in self.places[n] if self.demand[q, v, r]]
        now = int(np.einsum("qv,qv->", self.kinds.before[:, n], self.demand[:, :, r]))
        return [x for x, _ in terms], [a for _, a in terms], int(self.free[r, n]) + now

    def _add_capacity(self) -> None:
        for n in range(self.cluster.n_pms):
            for r in range(self.demand.shape[2]):
                counts, sizes, room = self._use(n, r)
                if counts:
                    self.model.add(self.cp.LinearExpr.weighted_sum(counts, sizes) <= room)

    def _gain(self) -> Any:
        """Return the gain of all machines, in steps."""
        terms: list[Any] = []
        weights: list[int] = []
        constant = 0
        for n in np.flatnonzero(self.cluster.active):
            if not self.places[n]:  # nothing can change here
                gain = self.worth.chunk @ chunks_of(self.rules, self.free[:, [n]])[:, 0]
                constant += self._whole(float(gain) + self.emptied[n] * float(not (self.cluster.bin_of == n).any()))
                continue
            for t, chunk in enumerate(self.worth.chunk):
                if chunk > 0:
                    terms.append(self._chunks(int(n), t))
                    weights.append(self._whole(float(chunk)))
            if self.emptied[n] and not ((self.cluster.bin_of == n) & (self.kinds.kind_of == FIXED)).any():
                terms.append(self._emptied(int(n)))
                weights.append(self._whole(self.emptied[n]))
        return self.cp.LinearExpr.weighted_sum(terms, weights) + constant

    def _chunks(self, n: int, t: int) -> Any:
        """Return the chunks of term t on the machine. Maximisation raises the variable to the number that fits."""
        model, size = self.model, int(self.rules.term_chunk[t])
        cells = []
        for r in term_rows(self.rules, t):
            counts, sizes, room = self._use(n, r)
            cell = model.new_int_var(0, max(room // size, 0), "")
            model.add(self.cp.LinearExpr.weighted_sum([*counts, cell], [*sizes, size]) <= room)
            cells.append(cell)
        if self.rules.term_nodes[t] != 2:
            return sum(cells)
        pairs = model.new_int_var(0, self.cluster.capacity.max().item(), "")
        model.add(2 * pairs <= sum(cells))
        for cell in cells:
            model.add(pairs <= sum(cells) - cell)
        return pairs

    def _emptied(self, n: int) -> Any:
        """Return a variable that may only be true if the machine holds no VM."""
        empty = self.model.new_bool_var("")
        for r in range(self.demand.shape[2]):  # implied, but makes the linear relaxation tight
            counts, sizes, room = self._use(n, r)
            if counts:
                self.model.add(self.cp.LinearExpr.weighted_sum([*counts, empty], [*sizes, room]) <= room)
        for q, _, count in self.places[n]:
            if not self.is_priced or not self.demand[q].any():
                self.model.add(count == 0).only_enforce_if(empty)
        if self.is_priced:
            for _, _, here, leave in self.leaves[n]:
                if leave is not None:
                    self.model.add(leave >= here * empty)  # implied as well
            self.empty[n] = empty
        return empty

    def _add_groups(self) -> None:
        """Require that no machine (or rack) that receives a member ends above the group's limit."""
        cluster, kinds = self.cluster, self.kinds
        for g, limit in enumerate(cluster.group_limit):
            domain_of = cluster.rack_of if cluster.group_scope[g] else np.arange(cluster.n_pms)
            member = (cluster.group_of == g).any(1)
            now = np.bincount(domain_of[cluster.bin_of[member]], minlength=int(domain_of.max()) + 1)
            fixed = member & (kinds.kind_of == FIXED)
            stay = np.bincount(domain_of[cluster.bin_of[fixed]], minlength=len(now))
            for domain in range(len(now)):
                mine = [
                    (q, int(n), v, x)
                    for n in np.flatnonzero(domain_of == domain)
                    for q, v, x in self.places[n]
                    if kinds.groups[q, g]
                ]
                self._limit_domain(mine, int(limit), int(now[domain]), int(stay[domain]))

    def _limit_domain(self, mine: list[tuple[int, int, int, Any]], limit: int, now: int, stay: int) -> None:
        total = sum(x for *_, x in mine)
        if not mine:
            return
        if now <= limit:
            self.model.add(total + stay <= limit)
            return
        comes = self.model.new_bool_var("")  # above its limit from the start: closed to arrivals until below it
        for q, n, v, x in mine:
            self.model.add(x <= int(self.kinds.before[q, n, v])).only_enforce_if(~comes)
        self.model.add(total + stay <= limit).only_enforce_if(comes)

    def solve(self, seconds: float, hint: LongArray, workers: int) -> Found:
        for n, places in enumerate(self.places):
            for q, v, x in places:
                self.model.add_hint(x, int(hint[q, n, v]))
        for n, empty in self.empty.items():  # only a complete hint is a solution to start from
            self.model.add_hint(empty, not hint[:, n].any())
        for n, leaves in enumerate(self.leaves if self.empty else ()):
            for q, v, here, leave in leaves:
                if leave is not None:
                    self.model.add_hint(leave, max(here - int(hint[q, n, v]), 0))
        solver = self.cp.CpSolver()
        solver.parameters.num_workers = workers
        solver.parameters.random_seed = 0
        status = run_cp_sat(solver, self.model, seconds)
        if status not in (self.cp.OPTIMAL, self.cp.FEASIBLE, self.cp.INFEASIBLE):  # CP-SAT then reports 0 as bound
            return Found(None, 0.0 if self.goal is not None else np.inf)
        bound = float(solver.best_objective_bound)
        if self.goal is None:
            bound = (bound + self._rounding()) * self.step
        if status == self.cp.INFEASIBLE:
            return Found(None, np.inf if self.goal is not None else -np.inf)
        self.is_proven, self.reached = status == self.cp.OPTIMAL, solver.value(self.gain)
        after = np.zeros_like(self.kinds.before)
        for n, places in enumerate(self.places):
            for q, v, x in places:
                after[q, n, v] = solver.value(x)
        return Found(after, bound)

    def _rounding(self) -> float:
        """Return the maximum rounding error of the total gain over all machines, in steps."""
        if not self.is_rounded:
            return 0.0
        chunks = chunks_of(self.rules, self.cluster.capacity.astype(np.int64)).sum()
        return 0.5 * (float(chunks) + self.cluster.n_pms + len(self.left))

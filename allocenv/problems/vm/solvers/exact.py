"""Exact solver: the best assignment within a limit of moves, and lower bounds of its value.

Column generation (`columns.py`) runs first, if the cluster has a lattice. If a gap remains, a CP-SAT model of the
complete problem follows (`full_model.py`). `least_objective` is a weaker bound by counting, in well under a second for
ten thousand machines.
"""

from typing import TYPE_CHECKING, NamedTuple

import numpy as np

from allocenv.core import IntArray, LongArray
from allocenv.core.clock import perf_counter
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.objective import Coefficients, Rules, coefficients_of, objective_of
from allocenv.problems.vm.solvers.full_model import COARSEST, solve_model
from allocenv.problems.vm.solvers.kinds import FEW_PLACES, FIXED, Kinds, assignment, counts_of, kinds_of, moves_between

if TYPE_CHECKING:
    from allocenv.problems.vm.solvers.columns import Generator, Prices

BOUND_SHARE = 0.6  # of the time, for the bound
PART = 600  # machines; the bound of a larger cluster begins with the prices of so many
PART_SHARE = 0.3  # of the time, for these prices
TOLERANCE = 1e-9  # values closer than this count as equal


class Exact(NamedTuple):
    """An assignment and its lower bound.

    `value` is what was minimised: the objective plus the price of the moves or, if a goal was given and can be reached,
    the number of moves. No assignment that displaces at most `max_moves` VMs, and therefore no sequence of as many
    moves, has a value below `bound`. Reaching the assignment by legal steps may need additional helper moves; the
    caller has to order the moves.
    """

    bin_of: IntArray  # [M]
    variant_of: IntArray  # [M]
    objective: float
    value: float
    bound: float  # -inf: unknown
    proven: bool  # value and bound agree to 1e-9: nothing better exists


def solve_exact(
    cluster: Cluster,
    rules: Rules,
    max_moves: int,
    seconds: float,
    start: tuple[IntArray, IntArray] | None = None,
    workers: int = 2,
) -> Exact:
    """Return the best assignment that displaces at most `max_moves` VMs, found within `seconds` of wall time.

    `start` (bin_of, variant_of) is a known assignment; the result is at least as good. With a goal in the rules, the
    solver minimises the number of moves that reach it, or the objective if the goal is out of reach. CP-SAT runs in
    `workers` threads.

    Raises:
        ValueError: the objective includes the balance; `max_moves` or `seconds` is negative; `start` displaces more VMs
            than `max_moves`, moves a VM that may not move, or breaks a capacity.
    """
    if rules.load_weight:
        raise ValueError("Expected an objective without `balance`, which has no exact solver.")
    if max_moves < 0:
        raise ValueError(f"Expected max_moves >= 0, got {max_moves}.")
    search = _Search(cluster, rules, max_moves, perf_counter() + seconds, workers)
    plan = search.plan(search.kinds.before)
    if start is not None:
        plan = min(plan, search.plan(search.checked(*start)), key=lambda p: p.value)
    found = search.fewest(plan) if np.isfinite(rules.goal) else None
    plan, value, bound = found or search.lowest(plan)
    bin_of, variant_of = assignment(cluster, search.kinds, plan.after)
    return Exact(bin_of, variant_of, plan.objective, value, bound, value <= bound + TOLERANCE)


def cheapest_assignment(
    cluster: Cluster, rules: Rules, max_moves: int, seconds: float, start: tuple[IntArray, IntArray], workers: int = 2
) -> tuple[IntArray, IntArray, float]:
    """Return the assignment (bin_of, variant_of) that the cheapest moves reach and that is as good as `start`.

    The third value is a lower bound of the total cost of such moves.
    """
    goal, costs = objective_of(cluster, rules, *start), np.unique(cluster.cost[cluster.can_move & (cluster.cost > 0)])
    free = rules._replace(goal=goal, move_price=0.0)
    if len(costs) < 2 and (cluster.cost[cluster.can_move] > 0).all():  # the fewest moves are the cheapest
        found = solve_exact(cluster, free, max_moves, seconds, start, workers)
        return found.bin_of, found.variant_of, found.bound * float(costs.max(initial=0.0)) + TOLERANCE
    kinds, worth, until = (
        kinds_of(cluster, rules._replace(move_price=1.0)),
        coefficients_of(cluster, free),
        perf_counter(),
    )
    model = solve_model(
        cluster, free, worth, kinds, max_moves, until + seconds, counts_of(kinds, *start),
        goal=(worth.base - goal - TOLERANCE) / worth.unit, workers=workers,
    )  # fmt: skip
    if model is None:
        return *start, 0.0
    slack = (0.5 * max_moves + 1) / COARSEST  # of rounded costs
    return *(start if model.after is None else assignment(cluster, kinds, model.after)), model.bound / COARSEST + slack


class Plan(NamedTuple):
    """A plan and its key figures."""

    after: LongArray  # [Q, N, V]
    objective: float
    value: float  # objective plus price of the moves
    moves: int


class _Search:
    def __init__(self, cluster: Cluster, rules: Rules, max_moves: int, deadline: float, workers: int) -> None:
        self.cluster, self.rules, self.max_moves, self.deadline = cluster, rules, max_moves, deadline
        self.workers = workers
        self.worth, self.kinds = coefficients_of(cluster, rules), kinds_of(cluster, rules)

    def plan(self, after: LongArray) -> Plan:
        """Return the plan with these counts [Q, N, V]."""
        moves = moves_between(self.kinds.before, after)
        objective = objective_of(self.cluster, self.rules, *assignment(self.cluster, self.kinds, after))
        price = self.worth.unit * self.worth.move * float(moves @ self.kinds.cost)
        return Plan(after, objective, objective + price, int(moves.sum()))

    def checked(self, bin_of: IntArray, variant_of: IntArray) -> LongArray:
        """Validate a given assignment and return its counts."""
        cluster, fixed = self.cluster, self.kinds.kind_of == FIXED
        if (bin_of[fixed] != cluster.bin_of[fixed]).any() or (variant_of[fixed] != cluster.variant_of[fixed]).any():
            raise ValueError("Expected `start` to leave VMs that may not move where they are.")
        if (cluster.with_placement(bin_of, variant_of).used > cluster.capacity).any():
            raise ValueError("Expected `start` to keep every machine within its capacity.")
        after = counts_of(self.kinds, bin_of, variant_of)
        moves = int(moves_between(self.kinds.before, after).sum())
        if moves > self.max_moves:
            raise ValueError(f"Expected `start` to displace at most {self.max_moves} VMs, it displaces {moves}.")
        return after

    def lowest(self, plan: Plan) -> tuple[Plan, float, float]:
        """Minimise the objective plus the price of moves; return the plan, its value and the lower bound."""
        if len(self.kinds.shape) == 0 or self.max_moves == 0:
            return plan, plan.value, plan.value
        worth, bound = self.worth, -np.inf
        if self.kinds.n_places <= FEW_PLACES:
            plan, bound = self.complete(plan, bound, self.part_of_time(BOUND_SHARE))
        generator = self.generator() if plan.value > bound + TOLERANCE else None
        if generator is not None:
            generator.add_plan(plan.after)
            first = self.prices_of_part() if self.cluster.n_pms > PART else None
            enough = (worth.base - plan.value) / worth.unit
            generator.run(self.max_moves, self.part_of_time(BOUND_SHARE), enough, first)
            bound = max(bound, worth.base - worth.unit * generator.bound(self.max_moves))
            if plan.value > bound + TOLERANCE:
                plan = self.better(plan, self.combined(generator, self.max_moves))
        if plan.value > bound + TOLERANCE and perf_counter() < self.deadline:
            plan, bound = self.complete(plan, bound, self.deadline)
        return plan, plan.value, min(bound, plan.value)

    def complete(self, plan: Plan, bound: float, deadline: float) -> tuple[Plan, float]:
        """Improve the plan and the bound by the complete model."""
        worth = self.worth
        found = solve_model(
            self.cluster, self.rules, worth, self.kinds, self.max_moves, deadline, plan.after,
            bound=(worth.base - bound) / worth.unit if np.isfinite(bound) else None, workers=self.workers,
        )  # fmt: skip
        if found is None:
            return plan, bound
        return self.better(plan, found.after), max(bound, worth.base - worth.unit * found.bound)

    def fewest(self, known: Plan) -> tuple[Plan, float, float] | None:
        """Minimise the number of moves to the goal; return None if no plan within the limit was found."""
        worth, goal = self.worth, self.rules.goal + TOLERANCE
        plan = known if known.objective <= goal else None
        fewest, most = 0, self.max_moves if plan is None else plan.moves
        gain = (worth.base - goal) / worth.unit
        generator = self.generator(free_moves=True)
        if generator is not None:
            generator.run(most, self.part_of_time(BOUND_SHARE), gain - TOLERANCE)
            if generator.bound(most) < gain - TOLERANCE:
                return None
            while fewest < most and perf_counter() < self.deadline:  # the fewest moves that the bound allows
                middle = (fewest + most) // 2
                generator.run(middle, self.part_of_time(BOUND_SHARE), gain - TOLERANCE)
                if generator.bound(middle) < gain - TOLERANCE:
                    fewest = middle + 1
                else:
                    most = middle
            after = self.combined(generator, fewest)
            if after is not None and self.plan(after).objective <= goal:
                plan = min(plan or self.plan(after), self.plan(after), key=lambda p: p.moves)
        bound = float(fewest)
        if (plan is None or plan.moves > bound) and perf_counter() < self.deadline:
            found = solve_model(
                self.cluster, self.rules, worth, self.kinds, self.max_moves, self.deadline, (plan or known).after,
                goal=gain, bound=fewest, workers=self.workers,
            )  # fmt: skip
            if found is not None:
                bound = max(bound, found.bound)
                if found.after is not None:
                    plan = min(plan or self.plan(found.after), self.plan(found.after), key=lambda p: p.moves)
        return None if plan is None else (plan, plan.moves, min(bound, plan.moves))

    def generator(self, free_moves: bool = False) -> "Generator | None":
        worth = self.worth._replace(move=0.0) if free_moves else self.worth
        return _generator(self.cluster, self.rules, worth, self.kinds)

    def combined(self, generator: "Generator", max_moves: int) -> LongArray | None:
        """Return the best plan from the columns known, unless it might break a rule that they ignore."""
        if self.cluster.group_scope.any() or perf_counter() >= self.deadline:
            return None
        return generator.plan(max_moves, self.deadline)

    def better(self, plan: Plan, after: LongArray | None) -> Plan:
        """Return the current plan or the new one, whichever has the lower value."""
        return plan if after is None else min(plan, self.plan(after), key=lambda p: p.value)

    def part_of_time(self, share: float) -> float:
        """Return the deadline for a share of the remaining time."""
        return perf_counter() + share * (self.deadline - perf_counter())

    def prices_of_part(self) -> "Prices | None":
        """Return the prices of a random part of a large cluster, with its share of the moves.

        Any prices give a bound. Those of a part are nearly as good, at a fraction of the time.
        """
        cluster, kinds = self.cluster, self.kinds
        pms = np.sort(np.random.default_rng(0).choice(cluster.n_pms, PART, replace=False))
        part = cluster.subcluster(pms)
        mine = kinds._replace(
            kind_of=kinds.kind_of[np.isin(cluster.bin_of, pms)],
            enters=kinds.enters[:, pms],
            before=kinds.before[:, pms],
        )
        generator = _generator(part, self.rules, self.worth, mine)
        if generator is None:
            return None
        moves = max(round(self.max_moves * PART / cluster.n_pms), 1)
        generator.run(moves, self.part_of_time(PART_SHARE))
        return generator.tightest(moves) if generator.tried else None


def _generator(cluster: Cluster, rules: Rules, worth: Coefficients, kinds: Kinds) -> "Generator | None":
    """Return the column generation for the cluster, or None if it has no lattice."""
    from allocenv.problems.vm.solvers.columns import Generator, lattice_of  # small clusters do without its kernels

    lattice = lattice_of(cluster, rules, worth, kinds)
    return None if lattice is None else Generator(cluster, rules, worth, kinds, lattice)

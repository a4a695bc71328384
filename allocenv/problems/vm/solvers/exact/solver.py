"""The exact solver: the best placement within a move budget, and a bound that proves it.

Column generation (`columns.py`) runs first, if the cluster has a lattice. If a gap remains, the full CP-SAT model
follows (`full_model.py`). Small clusters start with that model instead. A model that is too large to get anywhere
within the time limit is skipped, so the solver may return at once without a bound.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import IntArray, LongArray
from allocenv.core.solving import clock
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.reward.objective import Coefficients, CompiledObjective, coefficients_of, objective_of
from allocenv.problems.vm.solvers.exact.columns import ColumnGeneration, DualPrices
from allocenv.problems.vm.solvers.exact.full_model import BUILD_SECONDS_PER_PLACE, COST_SCALE, ModelResult, solve_model
from allocenv.problems.vm.solvers.exact.lattice import lattice_of
from allocenv.problems.vm.solvers.exact.vm_classes import (
    FEW_PLACES,
    FIXED,
    VMClasses,
    counts_of,
    moves_between,
    placement_of,
    vm_classes_of,
)
from allocenv.utils.errors import UserError

TOLERANCE = 1e-9  # values that are closer than this count as equal
BOUND_TIME_FRACTION = 0.6  # the fraction of the remaining time given to each bound computation
SAMPLE_PMS = 600  # larger clusters warm-start with prices from a sample of this many machines
SAMPLE_TIME_FRACTION = 0.3  # the fraction of the remaining time given to pricing that sample

# Column generation takes about as many rounds as there are VM classes, and each round prices every class on every
# machine. This is the time for one class on one machine.
PRICING_SECONDS = 5e-7
MAX_BUILD_FRACTION = 0.25  # CP-SAT makes no progress on a model that takes more than this fraction of the time to build


class ExactResult(NamedTuple):
    """A placement and a lower bound.

    No placement that displaces at most `max_moves` VMs has a value below `bound`, so no sequence of that many
    moves does either. The caller must still order the moves, which may need detours; see `ordering.py`.
    """

    bin_of: IntArray  # [M]
    variant_of: IntArray  # [M]
    objective: float
    value: float  # what was minimised: the number of moves if a goal was reached, else the objective plus their price
    bound: float  # -inf if unknown
    proven: bool  # the value meets the bound, so nothing better exists


def solve_exact(
    cluster: Cluster,
    weights: CompiledObjective,
    max_moves: int,
    seconds: float,
    start: tuple[IntArray, IntArray] | None = None,
    workers: int = 2,
) -> ExactResult:
    """Return the best placement that is found in time.

    If the objective has a goal, the solver minimises the number of moves that reach it. If it has none, or if it is out
    of reach, the solver minimises the objective plus the price of the moves.

    Args:
        cluster: the initial cluster.
        weights: the objective.
        max_moves: the maximum number of displaced VMs.
        seconds: the time limit.
        start: a known placement (bin_of, variant_of). The result is at least as good.
        workers: the number of CP-SAT threads.

    Raises:
        ValueError: the objective includes `balance` or `fill`; `max_moves` is negative; or `start` displaces too
            many VMs, moves one that may not move, or exceeds a capacity.
    """
    if weights.load_weight or weights.fill_weight:
        raise UserError("Expected an objective without `balance` and `fill`, which have no exact solver.")
    if max_moves < 0:
        raise ValueError(f"Expected max_moves >= 0, got {max_moves}.")

    search = _ExactSearch(cluster, weights, max_moves, seconds, workers)
    plan = search.evaluate(search.vm_classes.counts)
    if start is not None:
        plan = search.better_plan(plan, search.validate_start(*start))

    if np.isfinite(weights.goal):
        shortest, min_moves = search.minimise_moves(plan)
        if shortest is not None:
            return search.result(shortest, shortest.n_moves, min_moves)

    plan, bound = search.minimise_value(plan)
    if np.isfinite(bound):  # one that was cut short can be below the objective without any fragment or machine in use
        bound = max(bound, 0.0 - weights.empty_weight)
    return search.result(plan, plan.value, bound)


def cheapest_assignment(
    cluster: Cluster,
    weights: CompiledObjective,
    max_moves: int,
    seconds: float,
    start: tuple[IntArray, IntArray],
    workers: int = 2,
) -> tuple[IntArray, IntArray, float]:
    """Find the placement that is as good as `start` and whose moves cost least. The arguments are as for `solve_exact`.

    Returns:
        Its `bin_of` and `variant_of`, and a lower bound on the total cost of such moves.
    """
    goal = objective_of(cluster, weights, *start)
    goal_objective = weights._replace(goal=goal, move_price=0.0)

    costs = np.unique(cluster.cost[cluster.can_move])
    if len(costs) <= 1 and (costs > 0).all():  # then the fewest moves are the cheapest
        shortest = solve_exact(cluster, goal_objective, max_moves, seconds, start, workers)
        return shortest.bin_of, shortest.variant_of, shortest.bound * float(costs.max(initial=0.0)) + TOLERANCE

    # With a price, classes differ in their cost.
    vm_classes = vm_classes_of(cluster, weights._replace(move_price=1.0))
    coefficients = coefficients_of(cluster, goal_objective)
    result = solve_model(
        cluster,
        goal_objective,
        coefficients,
        vm_classes,
        max_moves,
        deadline=clock.tick() + seconds,
        hint=counts_of(vm_classes, *start),
        goal=(coefficients.base - goal - TOLERANCE) / coefficients.unit,
        workers=workers,
    )
    if result is None:
        return *start, 0.0

    bin_of, variant_of = start if result.counts is None else placement_of(cluster, vm_classes, result.counts)
    rounding_slack = (0.5 * max_moves + 1) / COST_SCALE
    return bin_of, variant_of, result.bound / COST_SCALE + rounding_slack


class _Incumbent(NamedTuple):
    counts: LongArray  # [Q, N, V]
    objective: float
    value: float  # the objective plus the price of the moves
    n_moves: int


class _ExactSearch:
    """The steps of `solve_exact`. Plans and bounds are in the objective's unit here, but in gains in the models."""

    def __init__(
        self, cluster: Cluster, weights: CompiledObjective, max_moves: int, seconds: float, workers: int
    ) -> None:
        self.cluster = cluster
        self.compiled_objective = weights
        self.max_moves = max_moves
        self.seconds = seconds
        self.deadline = clock.tick() + seconds
        self.workers = workers
        self.coefficients = coefficients_of(cluster, weights)
        self.vm_classes = vm_classes_of(cluster, weights)

    def evaluate(self, counts: LongArray) -> _Incumbent:
        moves_per_vm_class = moves_between(self.vm_classes.counts, counts)
        objective = objective_of(
            self.cluster, self.compiled_objective, *placement_of(self.cluster, self.vm_classes, counts)
        )
        price = self.coefficients.unit * self.coefficients.move_price * float(moves_per_vm_class @ self.vm_classes.cost)
        return _Incumbent(counts, objective, objective + price, int(moves_per_vm_class.sum()))

    def better_plan(self, plan: _Incumbent, counts: LongArray | None) -> _Incumbent:
        """Return the plan with these counts if it has a lower value, and otherwise `plan`."""
        if counts is None:
            return plan
        candidate = self.evaluate(counts)
        return candidate if candidate.value < plan.value else plan

    def result(self, plan: _Incumbent, value: float, bound: float) -> ExactResult:
        bin_of, variant_of = placement_of(self.cluster, self.vm_classes, plan.counts)
        bound = min(bound, value)
        return ExactResult(bin_of, variant_of, plan.objective, value, bound, proven=value <= bound + TOLERANCE)

    def validate_start(self, bin_of: IntArray, variant_of: IntArray) -> LongArray:
        """Return the counts of a given placement, or raise ValueError if no plan may lead to it."""
        cluster = self.cluster
        is_displaced = (bin_of != cluster.bin_of) | (variant_of != cluster.variant_of)
        if is_displaced[self.vm_classes.vm_class_of == FIXED].any():
            raise ValueError("Expected `start` to leave VMs that may not move where they are.")
        if (cluster.with_placement(bin_of, variant_of).used > cluster.capacity).any():
            raise ValueError("Expected `start` to keep every machine within its capacity.")

        counts = counts_of(self.vm_classes, bin_of, variant_of)
        n_moves = int(moves_between(self.vm_classes.counts, counts).sum())
        if n_moves > self.max_moves:
            raise ValueError(f"Expected `start` to displace at most {self.max_moves} VMs, it displaces {n_moves}.")
        return counts

    # Without a goal

    def minimise_value(self, plan: _Incumbent) -> tuple[_Incumbent, float]:
        """Return a plan whose value is at most that of the given one, and a lower bound on the value."""
        if len(self.vm_classes.shape) == 0 or self.max_moves == 0:
            return plan, plan.value

        bound = -np.inf
        if self.vm_classes.n_places <= FEW_PLACES:
            plan, bound = self._improve_by_model(plan, bound, self._deadline_after(BOUND_TIME_FRACTION))
        if plan.value > bound + TOLERANCE:
            plan, bound = self._improve_by_columns(plan, bound)
        if plan.value > bound + TOLERANCE and clock.tick() < self.deadline:
            plan, bound = self._improve_by_model(plan, bound, self.deadline)
        return plan, bound

    def _improve_by_model(self, plan: _Incumbent, bound: float, deadline: float) -> tuple[_Incumbent, float]:
        is_large = self.vm_classes.n_places > FEW_PLACES
        if is_large and self.vm_classes.n_places * BUILD_SECONDS_PER_PLACE > MAX_BUILD_FRACTION * self.seconds:
            return plan, bound

        max_gain = self._to_gain(bound) if np.isfinite(bound) else None
        result = self._solve_model(deadline, plan, bound=max_gain)
        if result is None:
            return plan, bound
        return self.better_plan(plan, result.counts), max(bound, self._to_objective(result.bound))

    def _improve_by_columns(self, plan: _Incumbent, bound: float) -> tuple[_Incumbent, float]:
        n_priced_pms = min(self.cluster.n_pms, SAMPLE_PMS)
        if len(self.vm_classes.shape) ** 2 * n_priced_pms * PRICING_SECONDS > self.seconds:
            return plan, bound

        generation = _column_generation(self.cluster, self.compiled_objective, self.coefficients, self.vm_classes)
        if generation is None:
            return plan, bound

        generation.add_plan(plan.counts)
        initial_prices = self._sample_prices() if self.cluster.n_pms > SAMPLE_PMS else None
        generation.run(
            self.max_moves, self._deadline_after(BOUND_TIME_FRACTION), self._to_gain(plan.value), initial_prices
        )

        bound = max(bound, self._to_objective(generation.bound(self.max_moves)))
        if plan.value > bound + TOLERANCE:
            plan = self.better_plan(plan, self._integer_plan(generation, self.max_moves))
        return plan, bound

    def _sample_prices(self) -> DualPrices | None:
        """Return the best prices for a random sample of the machines, with its share of the moves.

        Any prices give a bound. Those of a sample are nearly as good, and take a fraction of the time.
        """
        cluster = self.cluster
        pms = np.sort(np.random.default_rng(0).choice(cluster.n_pms, SAMPLE_PMS, replace=False))
        sample_vm_classes = self.vm_classes._replace(
            vm_class_of=self.vm_classes.vm_class_of[np.isin(cluster.bin_of, pms)],
            may_enter=self.vm_classes.may_enter[:, pms],
            counts=self.vm_classes.counts[:, pms],
        )
        generation = _column_generation(
            cluster.subcluster(pms), self.compiled_objective, self.coefficients, sample_vm_classes
        )
        if generation is None:
            return None

        max_moves = max(round(self.max_moves * SAMPLE_PMS / cluster.n_pms), 1)
        generation.run(max_moves, self._deadline_after(SAMPLE_TIME_FRACTION))
        return generation.best_prices(max_moves) if generation.price_history else None

    # With a goal

    def minimise_moves(self, known_plan: _Incumbent) -> tuple[_Incumbent | None, float]:
        """Return the shortest plan found that reaches the goal, or None, and a lower bound on its number of moves."""
        goal = self.compiled_objective.goal + TOLERANCE
        goal_gain = self._to_gain(goal)
        shortest = known_plan if known_plan.objective <= goal else None
        min_moves = 0

        # Column generation gives a lower bound, and possibly a plan that meets it.
        generation = _column_generation(
            self.cluster, self.compiled_objective, self.coefficients._replace(move_price=0.0), self.vm_classes
        )
        if generation is not None:
            max_moves = self.max_moves if shortest is None else shortest.n_moves
            if not self._may_reach(generation, max_moves, goal_gain):
                return None, np.inf

            min_moves = self._bisect_moves(generation, max_moves, goal_gain)
            counts = self._integer_plan(generation, min_moves)
            if counts is not None and self.evaluate(counts).objective <= goal:
                shortest = self._shorter_plan(shortest, counts)

        # The full model works on any remaining gap.
        bound = float(min_moves)
        has_gap = shortest is None or shortest.n_moves > bound
        if has_gap and clock.tick() < self.deadline:
            result = self._solve_model(self.deadline, shortest or known_plan, goal=goal_gain, bound=min_moves)
            if result is not None:
                bound = max(bound, result.bound)
                if result.counts is not None:
                    shortest = self._shorter_plan(shortest, result.counts)
        return shortest, bound

    def _may_reach(self, generation: ColumnGeneration, n_moves: int, gain: float) -> bool:
        """Return whether the bound allows `n_moves` moves to reach the gain."""
        generation.run(n_moves, self._deadline_after(BOUND_TIME_FRACTION), gain - TOLERANCE)
        return generation.bound(n_moves) >= gain - TOLERANCE

    def _bisect_moves(self, generation: ColumnGeneration, max_moves: int, gain: float) -> int:
        """Return the fewest moves that the bound allows to reach the gain, or fewer if time runs out."""
        min_moves = 0
        while min_moves < max_moves and clock.tick() < self.deadline:
            middle = (min_moves + max_moves) // 2
            if self._may_reach(generation, middle, gain):
                max_moves = middle
            else:
                min_moves = middle + 1
        return min_moves

    def _shorter_plan(self, plan: _Incumbent | None, counts: LongArray) -> _Incumbent:
        candidate = self.evaluate(counts)
        return candidate if plan is None or candidate.n_moves < plan.n_moves else plan

    # Helpers

    def _solve_model(
        self, deadline: float, hint: _Incumbent, goal: float | None = None, bound: float | None = None
    ) -> ModelResult | None:
        return solve_model(
            self.cluster,
            self.compiled_objective,
            self.coefficients,
            self.vm_classes,
            self.max_moves,
            deadline,
            hint.counts,
            goal=goal,
            bound=bound,
            workers=self.workers,
        )

    def _integer_plan(self, generation: ColumnGeneration, max_moves: int) -> LongArray | None:
        """Return the best plan from the known columns, or None if rack-scoped groups could make it invalid."""
        if self.cluster.group_scope.any() or clock.tick() >= self.deadline:
            return None
        return generation.integer_plan(max_moves, self.deadline)

    def _deadline_after(self, fraction: float) -> float:
        """Return the time at which this fraction of the remaining time has passed."""
        return clock.tick() + fraction * (self.deadline - clock.tick())

    def _to_gain(self, objective: float) -> float:
        return (self.coefficients.base - objective) / self.coefficients.unit

    def _to_objective(self, gain: float) -> float:
        return self.coefficients.base - self.coefficients.unit * gain


def _column_generation(
    cluster: Cluster, weights: CompiledObjective, coefficients: Coefficients, vm_classes: VMClasses
) -> ColumnGeneration | None:
    """Return the column generation for the cluster, or None if it has no lattice."""
    lattice = lattice_of(cluster, weights, coefficients, vm_classes)
    return None if lattice is None else ColumnGeneration(cluster, weights, coefficients, vm_classes, lattice)

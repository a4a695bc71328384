"""Column generation over machines: a strong bound in tenths of a second, and a plan derived from it.

A plan assigns each machine one *column*: a set of arriving and leaving VMs. Machines are coupled only by the move
budget and by one conservation constraint per VM class (Dantzig and Wolfe, Operations Research 8, 1960; Gilmore and
Gomory, Operations Research 9, 1961).

- Pricing these constraints splits the problem into one small knapsack per machine. At any prices, the sum of the
  machines' best changes bounds every plan.
- The best prices come from a linear program over the columns found so far.
- An integer program over the same columns gives the plan (price and branch).

If all gains are multiples of a step, as for a single fragment rate, the bound is rounded to a step, prices are
multiples of PRICE_STEP, and all sums are exact. A plan that attains the bound is then proven optimal without relying on
the accuracy of any solver.
"""

from math import floor
from typing import TYPE_CHECKING, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.core.solving import clock
from allocenv.core.solving.mip import limit_highs_threads, run_milp
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.constraints import HOST, constraints_of
from allocenv.problems.vm.reward.objective import Coefficients, CompiledObjective, chunks_of, machine_gains
from allocenv.problems.vm.solvers.exact.full_model import common_step
from allocenv.problems.vm.solvers.exact.lattice import N_PARTS, NO_PART, Lattice
from allocenv.problems.vm.solvers.exact.pricing import best_changes
from allocenv.problems.vm.solvers.exact.vm_classes import VMClasses

if TYPE_CHECKING:
    from scipy.sparse import csr_matrix

PRICE_STEP = 2.0**-20
TOLERANCE = 1e-9

# What the steps take on the reference machine, for the counted clock
SECONDS_PER_LP = 4.5e-3
SECONDS_PER_LP_COLUMN = 9e-6
SECONDS_PER_VM_CLASS = 1.2e-7  # to check one VM class in one new column
SECONDS_PER_LEVEL = 4e-9  # to price one VM class at one level of one class of machine

# The search for an integer plan
N_ATTEMPTS = 4
N_PERTURBATIONS = 10  # random price vectors tried between attempts
PRICE_NOISE = 0.02  # the standard deviation of the perturbations after the first attempt, in gains
MIN_SLACK = 1.0  # the initial limit on how far a column may fall short of the best for its machine class
SLACK_GROWTH = 4.0
# With less time, an integer program is not started. It would find nothing, and the counted clock cannot limit its root.
MIN_MILP_SECONDS_PER_COLUMN = 5e-5


class Columns(NamedTuple):
    """A set of n changes of single machines."""

    machine_class: LongArray  # [n]
    change: LongArray  # [n, Q, N_PARTS]  arriving minus leaving VMs
    gain: Array  # [n]  the machine's gain after the change
    n_moves: LongArray  # [n]  the VMs that leave
    price: Array  # [n]  the total price of those moves

    def select(self, mask: BoolArray) -> "Columns":
        return Columns(*(field[mask] for field in self))


class DualPrices(NamedTuple):
    """Dual prices, and the result of pricing with them."""

    per_vm_class: Array  # [Q]  the price of one arriving VM
    per_move: float
    best_values: Array  # [T]  the value of each machine class's best change

    def values(self, columns: Columns) -> Array:
        """Return the value of each column at these prices, [n]."""
        net_gain = columns.gain - columns.price
        values: Array = net_gain - columns.change.sum(axis=2) @ self.per_vm_class - self.per_move * columns.n_moves
        return values


class _IntegerPlan(NamedTuple):
    value: float  # the gain minus the price of the moves
    counts: LongArray  # [Q, N, V]


class ColumnGeneration:
    """The columns and prices found so far for a cluster. Plans maximise the gain minus the price of their moves.

    Rack-scoped anti-affinity groups are relaxed: the bound ignores them, and so may a plan.
    """

    def __init__(
        self,
        cluster: Cluster,
        weights: CompiledObjective,
        coefficients: Coefficients,
        vm_classes: VMClasses,
        lattice: Lattice,
    ) -> None:
        self.cluster = cluster
        self.compiled_objective = weights
        self.coefficients = coefficients
        self.vm_classes = vm_classes
        self.lattice = lattice

        self.move_prices = coefficients.move_price * vm_classes.cost  # [Q]
        self.step = common_step(
            np.array([*coefficients.chunk_gain, coefficients.emptied_gain, *self.move_prices])
        )  # 0 if none
        self.price_history: list[DualPrices] = []
        self._rng = np.random.default_rng(0)

        # One machine represents each class.
        active = np.flatnonzero(lattice.machine_class_of >= 0)
        _, first_of_class, n_machines = np.unique(
            lattice.machine_class_of[active], return_index=True, return_counts=True
        )
        examples = active[first_of_class]
        self.n_machines: LongArray = n_machines  # [T]
        self.n_machine_classes = len(n_machines)
        self._free = (cluster.capacity.astype(np.int64) - cluster.used)[:, examples]  # [R, T]
        self._n_held = np.bincount(cluster.bin_of, minlength=cluster.n_pms)[examples]  # [T]
        self._n_members = constraints_of(cluster).group_count[0][:, examples]  # [G, T]

        self._known_keys: set[bytes] = set()
        self._batches: list[Columns] = []
        no_change = np.zeros((self.n_machine_classes, len(vm_classes.shape), N_PARTS), np.int64)
        self.add_columns(np.arange(self.n_machine_classes), no_change)

    # The bound

    def run(
        self, max_moves: int, deadline: float, known_value: float = np.nan, initial_prices: DualPrices | None = None
    ) -> None:
        """Generate columns until the bound cannot improve any further.

        Args:
            max_moves: the maximum number of moves.
            deadline: the time of the `clock` at which to stop.
            known_value: a value at which to stop lowering the bound, such as the value of a known plan.
            initial_prices: the prices to try first, such as those from a sample of the machines.
        """
        if initial_prices is not None:
            self.price_machines(initial_prices.per_vm_class, initial_prices.per_move)

        while clock.tick() < deadline:
            relaxed_value, per_vm_class, per_move = self._solve_relaxation(max_moves)
            n_new = self.price_machines(per_vm_class, per_move)
            bound = self.bound(max_moves)
            if n_new == 0 or bound <= self._round_down(relaxed_value) + TOLERANCE or bound <= known_value + TOLERANCE:
                return

    def bound(self, max_moves: int) -> float:
        """Return an upper bound on the value of every plan of at most `max_moves` moves."""
        if not self.price_history:
            return np.inf
        return self._round_down(self._dual_value(self.best_prices(max_moves), max_moves))

    def best_prices(self, max_moves: int) -> DualPrices:
        """Return the prices that have given the lowest bound."""
        return min(self.price_history, key=lambda prices: self._dual_value(prices, max_moves))

    def price_machines(self, per_vm_class: Array, per_move: float) -> int:
        """Add the best change of each class of machine at these prices, and return the number of new columns."""
        values, changes = best_changes(self.lattice, per_vm_class, per_move + self.move_prices)
        n_levels = sum(self.lattice.gain_tables.shape[1:])
        clock.charge(self.n_machine_classes * len(per_vm_class) * (SECONDS_PER_VM_CLASS + SECONDS_PER_LEVEL * n_levels))

        self.price_history.append(DualPrices(per_vm_class, per_move, values))
        return self.add_columns(np.arange(self.n_machine_classes), changes)

    def _dual_value(self, prices: DualPrices, max_moves: int) -> float:
        return float(self.n_machines @ prices.best_values) + prices.per_move * max_moves

    def _round_down(self, value: float) -> float:
        return floor(value / self.step + TOLERANCE) * self.step if self.step else value

    def _solve_relaxation(self, max_moves: int) -> tuple[float, Array, float]:
        """Solve the linear program over the known columns. Return its value and its prices per class and per move."""
        from scipy.optimize import linprog

        columns = self.columns
        matrix, totals = self._equalities(columns)
        limit_highs_threads()
        result = linprog(
            columns.price - columns.gain,
            A_ub=columns.n_moves[None],
            b_ub=[max_moves],
            A_eq=matrix,
            b_eq=totals,
            method="highs",
        )
        clock.charge(SECONDS_PER_LP + SECONDS_PER_LP_COLUMN * (len(columns.machine_class) + self.n_machine_classes))

        per_vm_class = -result.eqlin.marginals[self.n_machine_classes :]
        per_move = max(-float(result.ineqlin.marginals[0]), 0.0)
        if self.step:
            per_vm_class = np.rint(per_vm_class / PRICE_STEP) * PRICE_STEP
            per_move = float(np.rint(per_move / PRICE_STEP) * PRICE_STEP)
        return -float(result.fun), per_vm_class, per_move

    def _equalities(self, columns: Columns) -> tuple["csr_matrix", LongArray]:
        """Return the constraints that each machine gets one column, and that as many VMs of a class arrive as leave."""
        from scipy.sparse import csr_matrix, vstack

        n_columns = len(columns.machine_class)
        entries = (np.ones(n_columns), (columns.machine_class, np.arange(n_columns)))
        one_per_machine = csr_matrix(entries, (self.n_machine_classes, n_columns))
        balance = csr_matrix(columns.change.sum(axis=2).T.astype(np.float64))

        totals = np.append(self.n_machines, np.zeros(len(self.vm_classes.shape), np.int64))
        return vstack([one_per_machine, balance]).tocsr(), totals

    # The columns

    @property
    def columns(self) -> Columns:
        """All feasible columns found so far."""
        return Columns(*(np.concatenate(arrays) for arrays in zip(*self._batches, strict=True)))

    def add_columns(self, machine_classes: LongArray, changes: LongArray) -> int:
        """Add the new, feasible changes among `changes` [n, Q, N_PARTS], and return how many were added."""
        keys = [
            machine_class.tobytes() + change.tobytes()
            for machine_class, change in zip(machine_classes, changes, strict=True)
        ]
        new_indices = [i for i, key in enumerate(keys) if key not in self._known_keys]
        self._known_keys.update(keys)
        machine_classes = machine_classes[new_indices]
        changes = changes[new_indices]

        # Pricing has relaxed some resources and all groups, so they are checked here.
        free = self._free[:, machine_classes].copy()
        for vm_class, variant in np.argwhere(self.lattice.part_of != NO_PART):
            demand = self.cluster.demand[self.vm_classes.shape[vm_class], variant].astype(np.int64)
            free -= demand[:, None] * changes[:, vm_class, self.lattice.part_of[vm_class, variant]]
        is_feasible = (free >= 0).all(axis=0) & self._respects_host_groups(machine_classes, changes)

        machine_classes = machine_classes[is_feasible]
        changes = changes[is_feasible]
        n_chunks = chunks_of(self.compiled_objective, free[:, is_feasible])
        n_held = self._n_held[machine_classes] + changes.sum(axis=(1, 2))
        n_leaving = np.maximum(-changes, 0).sum(axis=2)  # [n, Q]

        batch = Columns(
            machine_class=machine_classes,
            change=changes,
            gain=machine_gains(self.coefficients, n_chunks, n_held),
            n_moves=n_leaving.sum(axis=1),
            price=n_leaving @ self.move_prices,
        )
        self._batches.append(batch)
        return len(machine_classes)

    def add_plan(self, counts: LongArray) -> None:
        """Add the columns of a plan, given its counts [Q, N, V]."""
        difference = counts - self.vm_classes.counts
        changes = np.zeros((self.cluster.n_pms, len(self.vm_classes.shape), N_PARTS), np.int64)
        for part in range(N_PARTS):
            takes_part = (self.lattice.part_of == part)[:, None]  # [Q, 1, V]
            changes[:, :, part] = (difference * takes_part).sum(axis=2).T

        changed_pms = np.flatnonzero(changes.any(axis=(1, 2)))
        self.add_columns(self.lattice.machine_class_of[changed_pms], changes[changed_pms])

    def _respects_host_groups(self, machine_classes: LongArray, changes: LongArray) -> BoolArray:
        """Return whether each change respects the host-scoped anti-affinity groups, [n]."""
        is_permitted = np.ones(len(machine_classes), np.bool_)
        for group in np.flatnonzero(self.cluster.group_scope == HOST):
            member_changes = changes[:, self.vm_classes.in_group[:, group]]
            has_arrivals = (member_changes > 0).any(axis=(1, 2))
            n_members = self._n_members[group, machine_classes] + member_changes.sum(axis=(1, 2))
            is_permitted &= ~has_arrivals | (n_members <= self.cluster.group_limit[group])
        return is_permitted

    # The plan

    def integer_plan(self, max_moves: int, deadline: float) -> LongArray | None:
        """Return the counts [Q, N, V] of the best integer combination of columns that is found, or None.

        If gains are multiples of a step, some plan usually attains the bound, and it can only use near-best columns.
        The first half of the time goes to looking for such a plan. More columns are generated after each attempt.
        """
        if not self.price_history:
            return None

        prices = self.best_prices(max_moves)
        bound = self.bound(max_moves)
        dual_value = self._dual_value(prices, max_moves)
        halfway = clock.tick() + (deadline - clock.tick()) / 2

        plan = self._find_plan_at_bound(prices, dual_value, bound, max_moves, halfway)
        if plan is None:
            plan = self._find_plan_below_bound(prices, dual_value, bound, max_moves, deadline)
        return None if plan is None else plan.counts

    def _find_plan_at_bound(
        self, prices: DualPrices, dual_value: float, bound: float, max_moves: int, deadline: float
    ) -> _IntegerPlan | None:
        """Look for a plan that attains the bound. This is only worthwhile if gains are multiples of a step."""
        if not self.step:
            return None

        for attempt in range(N_ATTEMPTS):
            columns = self._columns_within(prices, dual_value - bound)
            plan = self._solve_integer(columns, max_moves, bound, bound, deadline)
            if plan is not None:
                return plan
            self._perturb(prices, (attempt + 1) * PRICE_NOISE, deadline)
        return None

    def _find_plan_below_bound(
        self, prices: DualPrices, dual_value: float, bound: float, max_moves: int, deadline: float
    ) -> _IntegerPlan | None:
        """Widen the slack until a plan exists, then retry with every column that could be part of a better one."""
        best = None
        slack = max(MIN_SLACK, 2 * (dual_value - bound))
        for attempt in range(N_ATTEMPTS):
            plan = self._solve_integer(self._columns_within(prices, slack), max_moves, -np.inf, bound, deadline)
            if plan is None:
                slack *= SLACK_GROWTH
                continue

            if best is None or plan.value > best.value:
                best = plan
            if best.value >= bound - TOLERANCE:
                break
            slack = dual_value - best.value
            self._perturb(prices, (attempt + 1) * PRICE_NOISE, deadline)

        return best

    def _columns_within(self, prices: DualPrices, slack: float) -> Columns:
        """Return the columns that are worth at most `slack` less than the best of their classes."""
        columns = self.columns
        shortfall = prices.best_values[columns.machine_class] - prices.values(columns)
        return columns.select(shortfall <= slack + TOLERANCE)

    def _perturb(self, prices: DualPrices, noise: float, deadline: float) -> None:
        """Add the machines' best changes at random prices near these."""
        for _ in range(N_PERTURBATIONS):
            if clock.tick() > deadline:
                return
            per_vm_class = prices.per_vm_class + self._rng.normal(0.0, noise, len(prices.per_vm_class))
            per_move = max(prices.per_move + self._rng.normal(0.0, noise), 0.0)
            self.price_machines(per_vm_class, per_move)

    def _solve_integer(
        self, columns: Columns, max_moves: int, min_value: float, max_value: float, deadline: float
    ) -> _IntegerPlan | None:
        """Return the best plan from these columns with a value in the range. Ties go to the shorter plan."""
        from scipy.optimize import Bounds, LinearConstraint

        has_time = clock.tick() + MIN_MILP_SECONDS_PER_COLUMN * len(columns.machine_class) <= deadline
        if not has_time or len(np.unique(columns.machine_class)) < self.n_machine_classes:
            return None

        values = columns.gain - columns.price
        tie_break = self.step / (2 * max_moves + 2)  # all moves together cost less than half a step
        matrix, totals = self._equalities(columns)
        value_and_moves = LinearConstraint(
            np.stack([values, columns.n_moves]), [min_value - TOLERANCE, 0], [max_value + TOLERANCE, max_moves]
        )

        result = run_milp(
            tie_break * columns.n_moves - values,
            deadline - clock.tick(),
            constraints=[LinearConstraint(matrix, totals, totals), value_and_moves],
            integrality=np.ones(len(values)),
            bounds=Bounds(0, self.n_machines[columns.machine_class].astype(np.float64)),
        )
        if result.x is None:
            return None

        n_uses = np.rint(result.x).astype(np.int64)
        return _IntegerPlan(float(values @ n_uses), self._counts_after(columns, n_uses))

    def _counts_after(self, columns: Columns, n_uses: LongArray) -> LongArray:
        """Return the counts [Q, N, V] after applying each column to `n_uses` machines of its class."""
        counts = self.vm_classes.counts.copy()
        unassigned_pms = [
            np.flatnonzero(self.lattice.machine_class_of == machine_class).tolist()
            for machine_class in range(self.n_machine_classes)
        ]

        for column in np.repeat(np.arange(len(n_uses)), n_uses):
            pm = unassigned_pms[columns.machine_class[column]].pop()
            for vm_class, part in np.argwhere(columns.change[column]):
                variant = np.flatnonzero(self.lattice.part_of[vm_class] == part)[0]
                counts[vm_class, pm, variant] += columns.change[column, vm_class, part]
        return counts

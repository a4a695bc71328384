"""Simulated annealing over placements in which at most about `max_moves` VMs are displaced.

Three techniques make the search fast:

- The *guide* is a smoothed objective that pulls free capacity towards nearly complete chunks. Half of the cycles use
  it.
- The *move penalty* is charged per displaced VM. It adapts until the move budget is just used up, so that weak moves
  are replaced by better ones.
- Targets are drawn only from places that may have room (`places.py`).

This module holds the schedule; `annealing_trials.py` makes the moves.
"""

from collections.abc import Callable

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.core.clock import perf_counter
from allocenv.core.solver import never
from allocenv.jit.random import make_rng
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.objective import Rules
from allocenv.problems.vm.solvers.annealing_trials import BEST, AnnealingState, displace_all, run_trials
from allocenv.problems.vm.solvers.greedy import greedy_moves
from allocenv.problems.vm.solvers.layout import BIN, NO_TABLE, SHAPE, VARIANT, Layout, build_layout, copy_layout
from allocenv.problems.vm.solvers.moves import EPSILON, N_MOVE_COLUMNS, SearchResult, is_tabular, result_of, total_value
from allocenv.problems.vm.solvers.ordering import order_on_layout, required_moves
from allocenv.problems.vm.solvers.packing.sampling import THRESHOLDS
from allocenv.problems.vm.solvers.places import PlaceIndex, build_place_index

# The schedule. Amounts are in chunks, and were tuned on churned clusters other than the benchmark's.
START_TEMPERATURE = 0.08
END_TEMPERATURE = 0.015
START_CURVATURE = -0.5  # the guide's curvature; see `_guide_tables`
END_CURVATURE = -0.1
CYCLE_KINDS = ((1, True), (2, True), (1, False), (4, False))  # (start temperature multiplier, uses the guide)
MAX_CYCLES = 24
MIN_TRIALS_PER_VM = 600  # per cycle
GUIDE_UPDATES = 24  # per cycle

START_MOVE_PENALTY = 0.3
MIN_MOVE_PENALTY = 2.0  # as a multiple of the temperature; prevents aimless moves if the budget is large
MAX_MOVE_PENALTY = 1.0
PENALTY_ADAPTATION_RATE = 20.0  # how fast the penalty reacts to budget use, per cycle
EXTRA_MOVES = 4  # VMs that may be displaced beyond the budget during the search

# Trials run in batches, between which the clock is read and the schedule advances.
MAX_BATCH = 5_000
MIN_BATCH = 250
TARGET_N_BATCHES = 200  # used when `max_trials` is given
TRIALS_PER_SECOND = 2e7  # an estimate, used to choose the number of cycles
COUNTED_TRIALS_PER_SECOND = 1.1e7  # under the counted clock; as measured on clusters of 280 machines
TRIALS_PER_TYPICAL_SIZE = 0.5  # with `fill`, each size of typical pods makes a trial this much longer
MIN_SEARCH_FRACTION = 0.8  # the search gets at least this fraction of the time limit


def anneal(
    cluster: Cluster,
    rules: Rules,
    max_moves: int,
    seconds: float,
    seed: int,
    start: tuple[IntArray, IntArray] | None = None,
    max_trials: int | None = None,
    stop: Callable[[], bool] = never,
) -> SearchResult:
    """Return the best plan of at most `max_moves` moves that annealing finds.

    Args:
        cluster: the initial cluster.
        rules: the objective.
        max_moves: the maximum number of moves.
        seconds: the time limit.
        seed: the random seed.
        start: a placement (bin_of, variant_of) to start from, by default the greedy one. The plan is at least as good.
        max_trials: the number of moves to try. If given, the search is reproducible unless time runs out.
        stop: ends the search early once it returns True.

    Raises:
        ValueError: `max_moves` is below 1, or `start` displaces too many VMs or is not feasible.
    """
    start_time = perf_counter()
    if max_moves < 1:
        raise ValueError(f"Expected max_moves >= 1, got {max_moves}.")

    home = build_layout(cluster, rules)
    layout = copy_layout(home)
    state = _initial_state(layout, max_moves, seed)

    greedy_result = None
    if start is None:
        greedy_result = _greedy_result(home, max_moves, rules.goal)
        start = greedy_result.bin_of, greedy_result.variant_of
    bin_of, variant_of = start
    start_moves = required_moves(layout, bin_of, variant_of)
    if len(start_moves) > max_moves:
        raise ValueError(f"Expected a start with at most {max_moves} displaced VMs, got {len(start_moves)}.")
    if not displace_all(layout, state, start_moves):
        raise ValueError("Expected a start that keeps every capacity and every placement constraint.")
    places = build_place_index(cluster, layout)

    setup_seconds = perf_counter() - start_time  # the final steps take about as long
    deadline = start_time + max(seconds - setup_seconds, MIN_SEARCH_FRACTION * seconds)
    _run_cycles(layout, places, state, max_moves, rules.goal, deadline, max_trials, stop)

    # Spend the rest of the budget greedily, and put the moves into a legal order.
    best_moves = state.best_moves[: state.n_displaced[BEST]]
    target_layout = copy_layout(home)
    greedy_moves(target_layout, max_moves - len(best_moves), rules.goal, best_moves)
    moves, reached_layout = order_on_layout(home, target_layout.vms[:, BIN], target_layout.vms[:, VARIANT], max_moves)
    result = result_of(reached_layout, moves)

    # In a full cluster, the moves to the best placement may block each other, so that few of them are left.
    if greedy_result is not None and _is_worse(result, greedy_result):
        return greedy_result
    return result


def _greedy_result(home: Layout, max_moves: int, goal: float) -> SearchResult:
    layout = copy_layout(home)
    moves = greedy_moves(layout, max_moves, goal)
    return result_of(layout, moves)


def _is_worse(result: SearchResult, other: SearchResult) -> bool:
    return result.objective + result.price > other.objective + other.price + EPSILON


def _run_cycles(
    layout: Layout,
    places: PlaceIndex,
    state: AnnealingState,
    max_moves: int,
    goal: float,
    deadline: float,
    max_trials: int | None,
    stop: Callable[[], bool],
) -> None:
    """Anneal in cycles that each restart from the best plan, until a limit is hit or the goal is met."""
    start_time = perf_counter()
    trial_cost = 1 + TRIALS_PER_TYPICAL_SIZE * len(layout.typical)
    expected_trials = (deadline - start_time) * TRIALS_PER_SECOND / trial_cost if max_trials is None else max_trials
    n_cycles = _count_cycles(expected_trials, n_vms=len(state.candidates))

    cycle = 0
    guide_stage = -1
    move_penalty = START_MOVE_PENALTY
    n_trials = 0
    batch_size = 0
    previous_progress = 0.0

    while len(state.candidates) and layout.base - layout.unit * state.value[BEST] > goal:
        now = perf_counter(trial_cost * batch_size / COUNTED_TRIALS_PER_SECOND)
        progress = (now - start_time) / (deadline - start_time) if max_trials is None else n_trials / max_trials
        if now >= deadline or progress >= 1 or stop():
            break

        restart = int(progress * n_cycles) > cycle
        if restart:
            cycle += 1
        phase = progress * n_cycles - cycle  # from 0 to 1 within the cycle

        heat_factor, is_guided = CYCLE_KINDS[cycle % len(CYCLE_KINDS)]
        temperature = _temperature(heat_factor, phase)

        if int(phase * GUIDE_UPDATES) != guide_stage:
            guide_stage = int(phase * GUIDE_UPDATES)
            curvature = START_CURVATURE + (END_CURVATURE - START_CURVATURE) * phase
            state.guide[...] = _guide_tables(layout, curvature if is_guided else 0.0)

        batch_size = _batch_size(n_trials, max_trials)
        mean_displaced = run_trials(layout, places, state, batch_size, temperature, move_penalty, max_moves, restart)
        n_trials += batch_size

        # Raise the penalty while the search is over its move budget, and lower it while it is under.
        budget_excess = mean_displaced / max_moves - 1
        move_penalty += PENALTY_ADAPTATION_RATE * (progress - previous_progress) * n_cycles * budget_excess
        move_penalty = max(MIN_MOVE_PENALTY * temperature, min(move_penalty, MAX_MOVE_PENALTY))
        previous_progress = progress


def _count_cycles(expected_trials: float, n_vms: int) -> int:
    """Return how many cycles fit into the expected number of trials, from 1 to MAX_CYCLES."""
    trials_per_cycle = MIN_TRIALS_PER_VM * max(n_vms, 1)
    return max(1, min(MAX_CYCLES, int(expected_trials / trials_per_cycle)))


def _temperature(heat_factor: float, phase: float) -> float:
    """Return the temperature, which falls geometrically as the cycle's phase goes from 0 to 1."""
    start_temperature = START_TEMPERATURE * heat_factor
    temperature: float = start_temperature * (END_TEMPERATURE / start_temperature) ** phase
    return temperature


def _batch_size(n_trials: int, max_trials: int | None) -> int:
    """Return the size of the next batch, after `n_trials` trials."""
    if max_trials is None:
        return MAX_BATCH
    preferred_size = max(MIN_BATCH, max_trials // TARGET_N_BATCHES)
    return min(MAX_BATCH, preferred_size, max_trials - n_trials)


def _guide_tables(layout: Layout, curvature: float) -> Array:
    """Return the layout's tables minus `curvature * r * (1 - r)` chunks, where r is the remainder in chunks."""
    tables = layout.tables.copy()
    for (table, chunk), value in zip(layout.table_terms, layout.table_term_value, strict=True):
        remainder = np.arange(tables.shape[1]) % chunk / chunk
        tables[table] -= value * curvature * remainder * (1 - remainder)
    return tables


def _initial_state(layout: Layout, max_moves: int, seed: int) -> AnnealingState:
    """Return the state in which no VM is displaced."""
    value, _ = total_value(layout)
    lookups, n_lookups = _table_lookups(layout)
    is_inert = np.array([_is_inert(layout, shape) for shape in range(len(layout.demand))], np.bool_)

    return AnnealingState(
        displaced=np.zeros(max_moves + EXTRA_MOVES, np.int64),
        position=np.full(len(layout.vms), -1, np.int64),
        n_displaced_on=np.zeros(len(layout.pms), np.int64),
        n_displaced_from=np.zeros(len(layout.pms), np.int64),
        best_moves=np.zeros((max_moves, N_MOVE_COLUMNS), np.int64),
        n_displaced=np.zeros(2, np.int64),
        value=np.array([value, value]),
        guide=layout.tables.copy(),
        lookups=lookups,
        n_lookups=n_lookups,
        candidates=np.flatnonzero(layout.movable & ~is_inert[layout.vms[:, SHAPE]]),
        thresholds=THRESHOLDS,
        rng=make_rng(seed),
    )


def _table_lookups(layout: Layout) -> tuple[LongArray, LongArray]:
    """Return `AnnealingState.lookups` and `n_lookups`."""
    resources = np.flatnonzero(layout.table_of != NO_TABLE)
    demand = layout.demand[:, :, resources]
    counts = (demand > 0).sum(axis=2)  # [S, V]

    n_shapes, n_variants = counts.shape
    lookups = np.zeros((n_shapes, n_variants, max(1, int(counts.max(initial=0))), 3), np.int64)
    for shape, variant in np.argwhere(counts):
        for i, resource in enumerate(resources[demand[shape, variant] > 0]):
            lookups[shape, variant, i] = layout.table_of[resource], resource, layout.demand[shape, variant, resource]
    return lookups, counts.max(axis=1)


def _is_inert(layout: Layout, shape: int) -> bool:
    """Return whether a VM of the shape costs the same wherever it is, such as one whose size is a whole chunk."""
    if not is_tabular(layout):
        return False

    for resource in np.flatnonzero(layout.table_of != NO_TABLE):
        table = layout.tables[layout.table_of[resource]]
        for demand in np.unique(layout.demand[shape, :, resource]):
            if demand > 0 and np.ptp(table[demand:] - table[: len(table) - demand]) > EPSILON:
                return False
    return True

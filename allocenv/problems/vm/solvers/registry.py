"""The registry of VM rescheduling solvers, grouped by the objectives they support."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial

import numpy as np

from allocenv.core import IntArray
from allocenv.core.solving import clock
from allocenv.core.solving.replay import best_solution, replay
from allocenv.core.solving.solver import Solution, Solver, SolverOptions, SolverSpec
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.pending import placeholder_mask, waiting_mask
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.reward.objective import CompiledObjective, Objective, objective_of
from allocenv.problems.vm.solvers.actions import actions_of, moves_of, target_of
from allocenv.problems.vm.solvers.annealing import anneal
from allocenv.problems.vm.solvers.baselines import filter_score, pop, vector_packing
from allocenv.problems.vm.solvers.best_fit import best_fit
from allocenv.problems.vm.solvers.exact.solver import TOLERANCE, solve_exact
from allocenv.problems.vm.solvers.greedy import greedy
from allocenv.problems.vm.solvers.large.divide_and_conquer import MIN_PARTS, PMS_PER_PART, Divided, is_large
from allocenv.problems.vm.solvers.linear import solve_linearly
from allocenv.problems.vm.solvers.look_ahead import Completion, LookAhead
from allocenv.problems.vm.solvers.ordering import order_moves
from allocenv.problems.vm.solvers.packing.drain import drain
from allocenv.problems.vm.solvers.packing.ejection import eject
from allocenv.problems.vm.solvers.packing.fewest_first import fewest_first
from allocenv.problems.vm.solvers.packing.reachable import REACHABLE_TIME_FRACTION, search_reachable
from allocenv.problems.vm.solvers.packing.room import make_room
from allocenv.problems.vm.solvers.packing.savings import disruption_of, maximise_savings
from allocenv.problems.vm.solvers.ruin_recreate import ruin_and_recreate
from allocenv.problems.vm.solvers.shortest_drain import solve_by_drains

# The attempt to prove that no more waiting VMs can be placed
PROOF_TIME_FRACTION = 0.5
MAX_PMS_FOR_PROOF = 6

PMS_PER_BALANCED_PART = 125


#: Returns legal moves (VM, machine, variant), [n, 3].
type Search = Callable[[VMRescheduling, Cluster, SolverOptions], IntArray]
type Baseline = Callable[[Cluster, CompiledObjective, int, float, np.random.Generator], IntArray]


def as_solver(name: str, search: Search) -> Solver:
    """Return a solver that runs the search. It keeps the start solution if that is better."""

    def solve(problem: VMRescheduling, cluster: Cluster, options: SolverOptions) -> Solution:
        start_time = clock.tick()
        actions = actions_of(problem, search(problem, cluster, options))
        return best_solution(problem, cluster, actions, name, start_time, options.start)

    return solve


# Free chunks, emptied machines and balance


def _greedy(problem: VMRescheduling, cluster: Cluster, options: SolverOptions) -> IntArray:
    if _only_empties(problem):  # single moves are too short-sighted: only a machine's last VM yields a gain
        return drain(cluster, problem.compiled_objective, problem.max_moves, options.seconds)
    return greedy(cluster, problem.compiled_objective, problem.max_moves, options.seconds).moves


def _best_fit(problem: VMRescheduling, cluster: Cluster, options: SolverOptions) -> IntArray:
    return best_fit(cluster, problem.compiled_objective, problem.max_moves, options.seconds)


def _solve_by_best_fit(problem: VMRescheduling, cluster: Cluster, options: SolverOptions) -> Solution:
    """Follow the rule. With many sizes of VM it takes quadratic time, so a large cluster is divided."""
    solver = (
        Divided(partial(_solve_part, _best_fit), max_rounds=1)
        if is_large(problem)
        else as_solver("best_fit", _best_fit)
    )
    return solver(problem, cluster, options)


def _balance_greedily(problem: VMRescheduling, cluster: Cluster, options: SolverOptions) -> Solution:
    """Follow `greedy`. Each move fills the machine that all VMs preferred, and they all have to look for another.

    So even a single move is slow on a large cluster, which is divided whatever the move limit.
    """
    n_parts = cluster.n_pms // PMS_PER_BALANCED_PART
    solver = SOLVERS["greedy"].solver
    if cluster.n_pms >= MIN_PARTS * PMS_PER_PART:
        solver = Divided(partial(_solve_part, _greedy), n_parts=n_parts, max_rounds=1)
    return solver(problem, cluster, options)


def _solve_part(search: Search, problem: VMRescheduling, cluster: Cluster, options: SolverOptions) -> Solution:
    """Return a rule's plan without replaying it. `Divided` does that, and compares it with the start."""
    moves = search(problem, cluster, options)
    objective = objective_of(cluster.after_moves(moves.tolist()), problem.compiled_objective)
    return Solution(actions_of(problem, moves), objective)


def _fewest_first(problem: VMRescheduling, cluster: Cluster, options: SolverOptions) -> IntArray:
    return fewest_first(cluster, problem.compiled_objective, problem.max_moves, options.seconds)


def _annealing(problem: VMRescheduling, cluster: Cluster, options: SolverOptions) -> IntArray:
    weights = problem.compiled_objective
    return anneal(cluster, weights, problem.max_moves, options.seconds, options.draw_seed(), options.stop)


def _ruin_recreate(problem: VMRescheduling, cluster: Cluster, options: SolverOptions) -> IntArray:
    start = None if options.start is None else moves_of(problem, options.start.actions)
    rng = np.random.default_rng(options.draw_seed())
    complete = None if problem.compiled_objective.fill_weight else Completion(problem, cluster, rng)
    return ruin_and_recreate(
        cluster, problem.compiled_objective, problem.max_moves, options.seconds, rng, start, options.stop, complete
    )


def _emptying(problem: VMRescheduling, cluster: Cluster, options: SolverOptions) -> IntArray:
    """Search for machines to empty, as if all had the same price."""
    min_ratio = problem.move_price * disruption_of(cluster) / max(int(cluster.active.sum()), 1)
    plan = maximise_savings(
        replace(cluster, price=np.ones(cluster.n_pms)),
        problem.compiled_objective,
        problem.max_moves,
        options.seconds,
        options.draw_seed(),
        min_ratio=min_ratio,
        stop=options.stop,
        use_full_model=False,
    )
    return plan.moves


def _solve_exactly(problem: VMRescheduling, cluster: Cluster, options: SolverOptions) -> Solution:
    """Solve by column generation and CP-SAT. The bound holds for every plan with the same move budget.

    Without a start solution it starts from the greedy one, because legal moves may not reach the placement it finds.
    """
    start_time = clock.tick()
    weights = problem.compiled_objective
    max_moves = problem.max_moves

    solution = options.start or SOLVERS["greedy"].solver(problem, cluster, options)
    moves = moves_of(problem, solution.actions)
    start_cluster = cluster.after_moves(moves.tolist())
    result = solve_exact(cluster, weights, max_moves, options.seconds, (start_cluster.bin_of, start_cluster.variant_of))

    if (result.bin_of != start_cluster.bin_of).any() or (result.variant_of != start_cluster.variant_of).any():
        moves = order_moves(cluster, weights, result.bin_of, result.variant_of)[:max_moves]
        solution = best_solution(problem, cluster, actions_of(problem, moves), "exact", start_time, solution)

    optimum = result.value if problem.counts_price and problem.goal is None else result.objective
    if solution.objective > optimum + TOLERANCE:  # the moves block each other, so allow detours
        detours = order_moves(cluster, weights, result.bin_of, result.variant_of, max_moves)
        solution = best_solution(problem, cluster, actions_of(problem, detours), "exact", start_time, solution)

    if not np.isfinite(weights.goal) and weights.move_price == 0:  # only then does the bound apply to the objective
        return replace(solution, bound=result.bound)
    is_attained = solution.objective <= optimum + TOLERANCE and len(solution.actions) <= len(moves)
    return replace(solution, optimal=bool(result.proven and is_attained))


def _baseline_spec(name: str, baseline: Baseline) -> SolverSpec:
    def search(problem: VMRescheduling, cluster: Cluster, options: SolverOptions) -> IntArray:
        rng = np.random.default_rng(options.draw_seed())
        return baseline(cluster, problem.compiled_objective, problem.max_moves, options.seconds, rng)

    return SolverSpec(as_solver(name, search), "none")


# Waiting VMs


def _ejection(problem: VMRescheduling, cluster: Cluster, options: SolverOptions) -> IntArray:
    max_migrations = _max_migrations(problem, cluster)
    if max_migrations < 0:  # the budget was not meant for all waiting VMs
        max_migrations = problem.max_moves
    return eject(cluster, problem.compiled_objective, problem.max_moves, max_migrations, options.seconds)


def _room(problem: VMRescheduling, cluster: Cluster, options: SolverOptions) -> IntArray:
    max_migrations = max(_max_migrations(problem, cluster), 0)
    moves = make_room(
        cluster, problem.compiled_objective, max_migrations, options.seconds, options.draw_seed(), options.stop
    )
    return moves[: problem.max_moves]  # the least important VMs are placed last


def _place_exactly(problem: VMRescheduling, cluster: Cluster, options: SolverOptions) -> Solution:
    """Search exhaustively for part of the time limit, then fall back to `room` unless a plan is proven optimal."""
    max_migrations = _max_migrations(problem, cluster)
    if max_migrations < 0:  # the exhaustive search assumes that the budget covers placing every waiting VM
        return PENDING_SOLVERS["room"].solver(problem, cluster, options)

    start_time = clock.tick()
    result = search_reachable(
        cluster, problem.compiled_objective, max_migrations, REACHABLE_TIME_FRACTION * options.seconds
    )

    if result is not None:
        actions = actions_of(problem, result.moves)
        solution = best_solution(problem, cluster, actions, "exact", start_time, options.start)
        if result.proven or _is_unbeatable(problem, cluster, actions, PROOF_TIME_FRACTION * options.seconds):
            return replace(solution, optimal=True)
        options = options._replace(start=solution)

    seconds_left = max(options.seconds - (clock.tick() - start_time), 0.0)
    return PENDING_SOLVERS["room"].solver(problem, cluster, options._replace(seconds=seconds_left))


def _is_unbeatable(problem: VMRescheduling, cluster: Cluster, actions: IntArray, seconds: float) -> bool:
    """Return whether it can be proven that no placement admits more than these actions, reachable or not."""
    if np.count_nonzero(cluster.active & ~placeholder_mask(cluster)) > MAX_PMS_FOR_PROOF:
        return False

    solution = Solution(actions, float(replay(problem, cluster, actions).costs[-1]))
    weights = problem.compiled_objective._replace(move_price=0.0)
    result = solve_exact(cluster, weights, problem.max_moves, seconds, target_of(problem, cluster, solution))
    return replace(solution, bound=result.bound).proven


def _max_migrations(problem: VMRescheduling, cluster: Cluster) -> int:
    """Return how many running VMs may move if all waiting ones are placed; negative if the budget is too small."""
    return problem.max_moves - int(np.count_nonzero(waiting_mask(cluster)))


# Solver tables

SOLVERS = {
    "greedy": SolverSpec(as_solver("greedy", _greedy), "quick"),
    "ruin_recreate": SolverSpec(as_solver("ruin_recreate", _ruin_recreate), "anytime"),
    "exact": SolverSpec(_solve_exactly, "exact"),
    "filter_score": _baseline_spec("filter_score", filter_score),
    "vector_packing": _baseline_spec("vector_packing", vector_packing),
    "pop": _baseline_spec("pop", pop),
}

# Where `best_fit` is the best rule, the VMs have many sizes, and annealing is the better search. Elsewhere it may be.
SINGLE_NODE_SOLVERS = SOLVERS | {
    "best_fit": SolverSpec(_solve_by_best_fit, "quick"),
    "look_ahead": SolverSpec(LookAhead().solve, "start"),
    "annealing": SolverSpec(as_solver("annealing", _annealing), "anytime", only_after="best_fit"),
}
GRAPH_SOLVERS = SINGLE_NODE_SOLVERS | {"linear": SolverSpec(solve_linearly, "start")}

# For sums of objectives, and for chunks that span NUMA nodes
SUM_SOLVERS = SOLVERS | {"look_ahead": SINGLE_NODE_SOLVERS["look_ahead"]._replace(role="none")}

EMPTYING_TO_GOAL_SOLVERS = {
    "fewest_first": SolverSpec(as_solver("fewest_first", _fewest_first), "quick"),
    "shortest_drain": SolverSpec(solve_by_drains, "none"),
} | SOLVERS

# Emptying machines requires tight packing, which takes more than a few moves of foresight.
EMPTYING_SOLVERS = EMPTYING_TO_GOAL_SOLVERS | {
    "greedy": SOLVERS["greedy"]._replace(role="none"),
    "ruin_recreate": SOLVERS["ruin_recreate"]._replace(role="none"),
    "emptying": SolverSpec(as_solver("emptying", _emptying), "anytime"),
}

BALANCING_SOLVERS = {"greedy": SolverSpec(_balance_greedily, "quick"), "ruin_recreate": SOLVERS["ruin_recreate"]}

# The exact models, and POP with them, count chunks of single resources, and VMR2L's two rules rank VMs by the
# remainders of such chunks.
FILL_SOLVERS = {
    "greedy": SOLVERS["greedy"],
    "look_ahead": SUM_SOLVERS["look_ahead"],
    "ruin_recreate": SOLVERS["ruin_recreate"],
}

# The general solvers do not make room for waiting VMs. Ejection runs first, so no plan is worse than ejection's.
PENDING_SOLVERS = {name: spec._replace(role="none") for name, spec in SOLVERS.items()} | {
    "ejection": SolverSpec(as_solver("ejection", _ejection), "quick"),
    "room": SolverSpec(as_solver("room", _room), "anytime"),
    "exact": SolverSpec(_place_exactly, "exact"),
}


#: For `allocenv list`.
DESCRIPTIONS = {
    "greedy": "always makes the move with the best immediate gain",
    "best_fit": "like greedy, but also prefers moves that leave almost nothing free, or almost a chunk",
    "fewest_first": "with objective=empty: empties the machines with the fewest VMs into those that stay",
    "shortest_drain": "with objective=empty: empties the machine that takes the fewest moves, and makes room for that",
    "look_ahead": "makes the move with the best gain, counting that of the moves that could follow",
    "linear": "ranks the moves by a tuned weighted sum of the graph's features",
    "filter_score": "moves the VM that causes the most fragments (HA in VMR2L, EuroSys 2025)",
    "vector_packing": "repacks a few VMs at a time by best fit (alpha-VBPP in VMR2L, EuroSys 2025)",
    "pop": "solves random parts of the cluster exactly (Narayanan et al., SOSP 2021)",
    "ruin_recreate": "a search that undoes and redoes parts of a plan (Schrimpf et al., 2000)",
    "annealing": "simulated annealing over the placements within the move limit (Kirkpatrick et al., 1983)",
    "exact": "searches for a proven optimum, and gives a lower bound",
    "emptying": "with objective=empty: a search for machines to empty",
    "ejection": "with waiting VMs: moves the fewest VMs out of the way (Glover, 1996)",
    "room": "with waiting VMs: makes room by simulated annealing",
}


def solvers_for(problem: VMRescheduling) -> dict[str, SolverSpec]:
    """Return the solvers that suit the problem's objective."""
    if problem.places_vms:
        return PENDING_SOLVERS
    if problem.compiled_objective.fill_weight:
        return FILL_SOLVERS
    if problem.compiled_objective.load_weight:
        return BALANCING_SOLVERS
    if _only_frees_single_nodes(problem):
        return GRAPH_SOLVERS if problem.has_engineered_graph else SINGLE_NODE_SOLVERS
    if _only_empties(problem):
        return EMPTYING_SOLVERS if problem.goal is None else EMPTYING_TO_GOAL_SOLVERS
    return SUM_SOLVERS


def _only_empties(problem: VMRescheduling) -> bool:
    """Return whether the objective counts nothing but emptied machines."""
    weights = problem.compiled_objective
    return not weights.term_weight.any() and not weights.load_weight and not weights.fill_weight


def _only_frees_single_nodes(problem: VMRescheduling) -> bool:
    """Return whether the objective counts nothing but chunks that lie on one NUMA node."""
    objective = Objective.parse(problem.objective)
    return not objective.empty and {term.nodes for term in objective.terms} == {1}

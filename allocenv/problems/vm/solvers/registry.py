"""Solvers for VM rescheduling by name: greedy, annealing, exact, and the baselines from the literature.

Each is imported when it is first run: small clusters need the exact solver alone.
"""

from collections.abc import Callable
from dataclasses import replace
from importlib import import_module
from typing import TYPE_CHECKING, Any, cast

import numpy as np

from allocenv.core import FloatArray, IntArray
from allocenv.core.clock import counted, perf_counter
from allocenv.core.replay import best_solution, replay
from allocenv.core.solver import Solution, Solver, SolverOptions, SolverSpec
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.objective import Objective
from allocenv.problems.vm.pending import placeholder_mask
from allocenv.problems.vm.solvers.actions import actions_of, moves_of, target_of
from allocenv.problems.vm.solvers.nearest_chunk import NearestChunk
from allocenv.problems.vm.solvers.reachable import REACH_SHARE

if TYPE_CHECKING:
    from allocenv.problems.vm.problem import VM


def solver(name: str, search: Callable[["VM", Cluster, SolverOptions], IntArray]) -> Any:
    """Wrap a search that returns moves (VM, PM, variant) [n, 3] as a `core.rollout.Solver`.

    The search is called with the problem, the cluster and the `SolverOptions`.
    """

    def solve(problem: "VM", instance: Cluster, options: SolverOptions) -> Solution:
        began = perf_counter()
        moves = search(problem, instance, options)
        return best_solution(problem, instance, actions_of(problem, moves), name, began, options.start)

    return solve


def _greedy(problem: "VM", cluster: Cluster, options: SolverOptions) -> IntArray:
    from allocenv.problems.vm.solvers.drain import drain
    from allocenv.problems.vm.solvers.greedy import greedy

    if _only_empties(problem):  # only the last move of each machine gains
        return drain(cluster, problem.rules, problem.max_moves, options.seconds)
    return greedy(cluster, problem.rules, problem.max_moves).moves


def _only_empties(problem: "VM") -> bool:
    return not problem.rules.term_weight.any() and not problem.rules.load_weight


def _only_frees_single_nodes(problem: "VM") -> bool:
    """Return whether the objective counts nothing but chunks that lie on one NUMA node."""
    objective = Objective.parse(problem.objective)
    return not objective.empty and {term.nodes for term in objective.terms} == {1}


def _annealing(problem: "VM", cluster: Cluster, options: SolverOptions) -> IntArray:
    from allocenv.problems.vm.solvers.annealing import anneal

    known = target_of(problem, cluster, options.start)
    seed = options.draw_seed()
    return anneal(cluster, problem.rules, problem.max_moves, options.seconds, seed, known, stop=options.stop).moves


def _exact(problem: "VM", instance: Cluster, options: SolverOptions) -> Solution:
    """Solve by column generation and CP-SAT. The bound holds for any plan with the same number of moves.

    Without a start solution it begins with the greedy plan, because the assignment it finds may be unreachable by legal
    moves.
    """
    from allocenv.problems.vm.solvers.exact import solve_exact
    from allocenv.problems.vm.solvers.ordering import order_moves

    began = perf_counter()
    rules, limit = problem.rules, problem.max_moves
    start = options.start or SOLVERS["greedy"].solver(problem, instance, options)
    target = target_of(problem, instance, start)
    found = solve_exact(instance, rules, limit, options.seconds, target)
    if target is not None and (found.bin_of == target[0]).all() and (found.variant_of == target[1]).all():
        moves, solution = moves_of(problem, start.actions), start  # it has an order already
    else:
        moves = order_moves(instance, rules, found.bin_of, found.variant_of)[:limit]
        solution = best_solution(problem, instance, actions_of(problem, moves), "exact", began, start)
    if solution.objective > found.objective + 1e-9:  # the moves block each other: allow temporary helper moves
        helped = order_moves(instance, rules, found.bin_of, found.variant_of, limit)
        solution = best_solution(problem, instance, actions_of(problem, helped), "exact", began, solution)
    if not np.isfinite(rules.goal) and rules.move_price == 0:
        return replace(solution, bound=found.bound)
    reached = solution.objective <= found.objective + 1e-9
    return replace(solution, optimal=bool(found.proven and reached and len(solution.actions) <= len(moves)))


def _emptying(problem: "VM", cluster: Cluster, options: SolverOptions) -> IntArray:
    """Search for machines to empty, as if all of them cost the same."""
    from allocenv.problems.vm.solvers.savings import disruption_of, maximise_savings

    alike = replace(cluster, price=np.ones(cluster.n_pms))
    worth = problem.move_price * disruption_of(cluster) / max(int(cluster.active.sum()), 1)
    seed = options.draw_seed()
    return maximise_savings(
        alike, problem.rules, problem.max_moves, options.seconds, seed, min_ratio=worth, stop=options.stop, exact=False
    ).moves


def _room(problem: "VM", cluster: Cluster, options: SolverOptions) -> IntArray:
    from allocenv.problems.vm.solvers.room import make_room

    migrations = _migrations(problem, cluster)
    return make_room(cluster, problem.rules, migrations, options.seconds, options.draw_seed(), options.stop)


def _ejection(problem: "VM", cluster: Cluster, options: SolverOptions) -> IntArray:
    from allocenv.problems.vm.solvers.ejection import eject

    return eject(cluster, problem.rules, problem.max_moves, 1, options.seconds)


def _migrations(problem: "VM", cluster: Cluster) -> int:
    """Return how many running VMs may move if all waiting ones are placed."""
    from allocenv.problems.vm.pending import waiting_mask

    return problem.max_moves - int(np.count_nonzero(waiting_mask(cluster)))


def _exact_room(problem: "VM", instance: Cluster, options: SolverOptions) -> Solution:
    """Look at everything that moves can reach, for a part of the time. The remaining time is spent on search."""
    from allocenv.problems.vm.solvers.reachable import search_reachable

    began = perf_counter()
    reached = search_reachable(instance, problem.rules, _migrations(problem, instance), REACH_SHARE * options.seconds)
    if reached is not None:
        start = best_solution(problem, instance, actions_of(problem, reached.moves), "exact", began, options.start)
        if reached.proven or _places_most(problem, instance, reached.moves, PROOF_SHARE * options.seconds):
            return replace(start, optimal=True)
        options = options._replace(start=start)
    left = max(options.seconds - (perf_counter() - began), 0.0)
    return PLACING["room"].solver(problem, instance, options._replace(seconds=left))


def _places_most(problem: "VM", cluster: Cluster, moves: IntArray, seconds: float) -> bool:
    """Return whether no assignment places more than these moves, even one that no order of moves would reach."""
    from allocenv.problems.vm.solvers.exact import solve_exact

    rules, actions = problem.rules._replace(move_price=0.0), actions_of(problem, moves)
    if np.count_nonzero(cluster.active & ~placeholder_mask(cluster)) > FEW_MACHINES:
        return False
    ours = Solution(actions, float(replay(problem, cluster, actions).costs[-1]))
    found = solve_exact(cluster, rules, problem.max_moves, seconds, target_of(problem, cluster, ours))
    return replace(ours, bound=found.bound).proven


def _baseline(name: str) -> SolverSpec:
    """Return a rule of `baselines.py`."""

    def run(problem: "VM", cluster: Cluster, options: SolverOptions) -> IntArray:
        search: Callable[..., IntArray] = getattr(import_module(f"{__package__}.baselines"), name)
        rng = np.random.default_rng(options.draw_seed())
        return search(cluster, problem.rules, problem.max_moves, options.seconds, rng)

    return SolverSpec(solver(name, run), "none")


PROOF_SHARE, FEW_MACHINES = 0.5, 6  # of the time, to prove that no more can be placed on at most so many machines
SOLVERS: dict[str, SolverSpec] = {
    "greedy": SolverSpec(solver("greedy", _greedy), "quick"),
    "annealing": SolverSpec(solver("annealing", _annealing), "anytime"),
    "exact": SolverSpec(cast(Solver, _exact), "exact"),
    **{name: _baseline(name) for name in ("filter_score", "vector_packing", "pop")},
}
# The planner leaves this rule out: its search does better, without compiling the kernels of the observation.
DEFRAGMENTING = SOLVERS | {"nearest_chunk": SolverSpec(NearestChunk().solve, "none", reference=True)}
# To empty machines, VMs have to be packed tightly, which the annealing of free chunks does badly.
EMPTYING = SOLVERS | {"annealing": SolverSpec(solver("annealing", _emptying), "anytime")}
# For waiting VMs: the others do not gather room for them. Ejection comes first, so that no plan is worse than its own.
PLACING = {name: spec._replace(role="none") for name, spec in SOLVERS.items()} | {
    "ejection": SolverSpec(solver("ejection", _ejection), "quick"),
    "room": SolverSpec(solver("room", _room), "anytime"),
    "exact": SolverSpec(cast(Solver, _exact_room), "exact"),
}


def solvers_for(problem: "VM") -> dict[str, SolverSpec]:
    """Return the solvers for the problem's objective."""
    if problem.places_vms:
        return PLACING
    if problem.rules.load_weight:
        return {name: spec for name, spec in SOLVERS.items() if name in ("greedy", "annealing")}
    if _only_frees_single_nodes(problem):
        return DEFRAGMENTING
    return EMPTYING if _only_empties(problem) and problem.goal is None else SOLVERS


EXPERT_TRIES = 12  # for a plan that places VMs
EXPERT_SECONDS = 0.1  # of the counted clock. Few plans need more, but their proofs would take half of a training


def expert(problem: "VM", cluster: Cluster, steps: int, rng: np.random.Generator) -> tuple[IntArray, FloatArray]:
    """Return a plan of at most `steps` moves, as actions [n, 2] and rewards [n]: mostly optimal, unless VMs wait."""
    if problem.places_vms:
        from allocenv.problems.vm.solvers.ejection import eject

        moves = eject(cluster, problem.rules, steps, EXPERT_TRIES)
    else:
        from allocenv.problems.vm.solvers.exact import solve_exact
        from allocenv.problems.vm.solvers.ordering import order_moves

        with counted():
            found = solve_exact(cluster, problem.rules, steps, EXPERT_SECONDS, workers=1)
        moves = order_moves(cluster, problem.rules, found.bin_of, found.variant_of)[:steps]
    actions = actions_of(problem, moves)
    return actions, replay(problem, cluster, actions).rewards

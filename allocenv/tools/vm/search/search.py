"""The search for moves: run the solver portfolio, then look for cheaper moves that reach the same objective."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import NamedTuple

import numpy as np

from allocenv.agents.acting.agent import Agent
from allocenv.agents.solvers.portfolio import default_portfolio, portfolio_with
from allocenv.core import IntArray
from allocenv.core.solving import clock
from allocenv.core.solving.solver import Solution, SolverOptions, SolverSpec
from allocenv.planner import OutOfTimeError, PlanResult, run_portfolio
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.pending import is_placeholder, place_waiting_last, placeholder_mask
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.reward.objective import CompiledObjective, objective_of
from allocenv.problems.vm.solvers.actions import moves_of
from allocenv.problems.vm.solvers.bounds import lower_bound
from allocenv.problems.vm.solvers.exact.solver import cheapest_assignment
from allocenv.problems.vm.solvers.exact.vm_classes import is_small
from allocenv.problems.vm.solvers.ordering import order_moves
from allocenv.problems.vm.solvers.packing.reachable import REACHABLE_TIME_FRACTION, search_reachable
from allocenv.problems.vm.solvers.packing.savings import SavingsPlan
from allocenv.problems.vm.solvers.registry import PENDING_SOLVERS
from allocenv.tools.vm.plan.transfers import (
    MIN_GAIN,
    Transfer,
    drop_useless,
    replay_transfers,
    to_transfers,
    total_cost,
)
from allocenv.tools.vm.search.shortening import shorten_plan
from allocenv.utils.pause import paused

SHORTENING_FRACTION = 0.2  # fraction of the time limit spent removing moves once pending VMs are placed
MIN_EXACT_SHORTENING_FRACTION = 0.1  # minimum fraction of the time limit for the exact search for cheaper moves
MAX_SHORTENING_PLACES = 5_000  # the most (VM class, machine) pairs that the exact search can handle
EXACT_VMS_PER_SECOND = 6_000  # the rate at which the exact solver processes VMs in its first round

# Called with the problem and the objective at every improvement
ProgressListener = Callable[[VMRescheduling, float], None]


class SearchOutcome(NamedTuple):
    """The transfers that a search has found, and what is known about them."""

    result: PlanResult  # the solver, the bound and the time
    transfers: list[Transfer]
    savings: SavingsPlan | None = None  # set if machines have prices or differ in size
    pending_reasons: Mapping[str, str] = {}  # VM id -> why it stays pending, where the search knows


@dataclass(frozen=True)
class PortfolioSearch:
    """Runs `allocenv.planner.run_portfolio` on a cluster, and tidies the plan that it returns."""

    agent: Agent | None = None  # its plan is one of the starts of the search
    solvers: Mapping[str, SolverSpec] | None = None  # replaces the problem's portfolio, and the agent
    listener: ProgressListener | None = None
    _portfolios: dict[VMRescheduling, Mapping[str, SolverSpec]] = field(default_factory=dict, init=False, repr=False)

    def run(
        self, problem: VMRescheduling, cluster: Cluster, max_moves: int, seconds: float, seed: int
    ) -> SearchOutcome:
        """Return the best transfers found in time, with useless ones dropped and pending VMs placed last.

        Args:
            max_moves: the move limit for running VMs. `problem.max_moves` also includes one step per pending VM.
        """
        start_time = clock.now()
        shorten_exactly = "exact" in self._portfolio(problem) and _can_shorten_exactly(cluster, problem)

        was_truncated = False
        while True:
            result, transfers = self._run_once(problem, cluster, seconds, seed, shorten_exactly)
            n_migrations = sum(not is_placeholder(cluster, int(cluster.bin_of[vm])) for vm, _, _ in transfers)
            if n_migrations <= max_moves:
                break
            # Steps reserved for pending VMs that found no place were used for migrations: plan again with fewer steps.
            problem = replace(problem, max_moves=problem.max_moves - (n_migrations - max_moves))
            was_truncated = True
        if was_truncated:
            result = without_proofs(result)

        # The objective is proven, but fewer moves may reach it.
        if transfers and result.proven and not result.solution.optimal:
            is_cheapest = problem.objective == "empty" and _empties_at_least_cost(cluster, np.array(transfers))
            if shorten_exactly and not is_cheapest:
                seconds_left = max(seconds - (clock.now() - start_time), MIN_EXACT_SHORTENING_FRACTION * seconds)
                transfers, is_cheapest = _cheapest_equivalent(
                    cluster, problem.compiled_objective, transfers, seconds_left
                )
            result = replace(result, solution=replace(result.solution, optimal=is_cheapest))

        return SearchOutcome(replace(result, seconds=clock.now() - start_time), transfers)

    def heuristics_only(self, problem: VMRescheduling) -> PortfolioSearch:
        """Return the search with only its quick solvers, which end by themselves, if it has any."""
        heuristics = {name: spec for name, spec in self._portfolio(problem).items() if spec.role == "quick"}
        return replace(self, solvers=heuristics) if heuristics else self

    def _portfolio(self, problem: VMRescheduling) -> Mapping[str, SolverSpec]:
        if self.solvers is not None:
            return self.solvers
        if self.agent is None:
            return default_portfolio(problem)

        if problem not in self._portfolios:  # so that an agent that does not fit is reported only once
            with paused():  # building the agent imports its libraries
                self._portfolios[problem] = portfolio_with(self.agent, problem)
        return self._portfolios[problem]

    def _run_once(
        self, problem: VMRescheduling, cluster: Cluster, seconds: float, seed: int, shorten_exactly: bool
    ) -> tuple[PlanResult, list[Transfer]]:
        def report(elapsed: float, solver: str, objective: float) -> None:
            if self.listener is not None:
                self.listener(problem, objective)

        shortening_seconds = SHORTENING_FRACTION * seconds if problem.places_vms else 0.0
        solvers = self._choose_solvers(problem, cluster, seconds, shorten_exactly)
        try:
            result = run_portfolio(problem, cluster, solvers, seconds - shortening_seconds, seed, listener=report)
        except OutOfTimeError:
            if not problem.places_vms:
                raise
            result = _greedy_placement(problem, cluster)

        transfers = to_transfers(moves_of(problem, result.solution.actions))
        transfers = place_waiting_last(cluster, drop_useless(cluster, problem.compiled_objective, transfers))
        if shortening_seconds and transfers and not result.proven:
            transfers = place_waiting_last(
                cluster, shorten_plan(cluster, problem.compiled_objective, transfers, shortening_seconds)
            )
        return result, transfers

    def _choose_solvers(
        self, problem: VMRescheduling, cluster: Cluster, seconds: float, shorten_exactly: bool
    ) -> dict[str, SolverSpec]:
        solvers = dict(self._portfolio(problem))
        if cluster.n_vms > EXACT_VMS_PER_SECOND * seconds:
            solvers.pop("exact", None)  # its first round alone would take longer than the limit
        elif "exact" in solvers and is_small(cluster, problem.compiled_objective):
            solvers["exact"] = solvers["exact"]._replace(role="quick")  # a proof comes before search is even compiled

        if shorten_exactly:  # once the bound is reached, the rest of the time is better spent on cheaper moves
            return {"counting": SolverSpec(partial(_counting_bound, ignore_move_costs=True), "quick"), **solvers}
        if problem.goal is None and (problem.move_price == 0 or problem.objective == "empty"):
            solvers["counting"] = SolverSpec(_counting_bound, "quick")
        return solvers


def _greedy_placement(problem: VMRescheduling, cluster: Cluster) -> PlanResult:
    """Return the plan for waiting VMs that is made however short the time limit is."""
    solution = PENDING_SOLVERS["ejection"].solver(problem, cluster, SolverOptions(0.0, np.random.default_rng(0)))
    return PlanResult(solution, start=objective_of(cluster, problem.compiled_objective), out_of_time=True)


def solution_without_actions(objective: float = 0.0) -> Solution:
    """Return an empty solution, for results whose transfers do not come from the portfolio."""
    return Solution(np.zeros((0, 2), np.int32), objective)


def without_proofs(result: PlanResult) -> PlanResult:
    """Return the result without its bounds and proof, which hold only for a stricter problem than the real one."""
    return replace(result, bound=-np.inf, solution=replace(result.solution, bound=-np.inf, optimal=False))


def _counting_bound(
    problem: VMRescheduling, instance: Cluster, options: SolverOptions, ignore_move_costs: bool = False
) -> Solution:
    """A solver that only adds a lower bound to the incumbent. The portfolio stops once the bound is reached.

    Unless `ignore_move_costs`, it gives no bound while cheaper moves may reach the same objective, so that the search
    for them goes on.
    """
    incumbent = options.start or solution_without_actions(objective_of(instance, problem.compiled_objective))
    costs_matter = problem.move_price and not ignore_move_costs
    if costs_matter and not _empties_at_least_cost(instance, moves_of(problem, incumbent.actions)):
        return incumbent
    return replace(incumbent, bound=lower_bound(instance, problem.compiled_objective, problem.max_moves))


def _empties_at_least_cost(cluster: Cluster, moves: IntArray) -> bool:
    """Return whether `moves` [n, 3] are provably the cheapest way to empty that many machines.

    All VMs of an emptied machine have to move, so the machines with the cheapest VMs give a lower bound.
    """
    moved_vms = moves[:, 0]
    final_bin_of = cluster.bin_of.copy()
    final_bin_of[moved_vms] = moves[:, 1]

    n_held_before = np.bincount(cluster.bin_of, minlength=cluster.n_pms)[cluster.active]
    n_held_after = np.bincount(final_bin_of, minlength=cluster.n_pms)[cluster.active]
    n_emptied = max(np.count_nonzero(n_held_after == 0) - np.count_nonzero(n_held_before == 0), 0)

    cost_by_machine = np.bincount(cluster.bin_of, weights=cluster.cost, minlength=cluster.n_pms)[cluster.active]
    min_cost = np.sort(cost_by_machine[n_held_before > 0])[:n_emptied].sum()
    return bool(cluster.cost[moved_vms].sum(dtype=float) <= min_cost + MIN_GAIN)


def _can_shorten_exactly(cluster: Cluster, problem: VMRescheduling) -> bool:
    """Return whether an exact solver can look for cheaper moves to the same objective, and needs to."""
    if problem.move_price and is_small(cluster, problem.compiled_objective):
        return False  # the portfolio's exact solver finds the cheapest moves at once

    # With a price, VMs of different cost count as different classes.
    priced_objective = problem.compiled_objective._replace(move_price=1.0)
    return problem.goal is None and is_small(cluster, priced_objective, MAX_SHORTENING_PLACES)


def _cheapest_equivalent(
    cluster: Cluster, weights: CompiledObjective, transfers: list[Transfer], seconds: float
) -> tuple[list[Transfer], bool]:
    """Return the cheapest transfers found that reach the same objective, and whether they are proven cheapest."""
    is_pending = placeholder_mask(cluster)[cluster.bin_of]
    if is_pending.any():
        start_time = clock.now()
        n_migrations = sum(not is_pending[vm] for vm, _, _ in transfers)
        exhaustive_result = search_reachable(cluster, weights, n_migrations, REACHABLE_TIME_FRACTION * seconds)
        if exhaustive_result is not None and exhaustive_result.proven:
            return to_transfers(exhaustive_result.moves), True

        transfers = place_waiting_last(
            cluster, shorten_plan(cluster, weights, transfers, SHORTENING_FRACTION * seconds)
        )
        seconds = max(seconds - (clock.now() - start_time), 0.0)

    def rounded_cost(plan: list[Transfer]) -> float:
        return round(total_cost(cluster, plan), 6)

    final = replay_transfers(cluster, weights, transfers)
    assert final is not None
    start = (final.bin_of, final.variant_of)
    bin_of, variant_of, min_cost = cheapest_assignment(cluster, weights, len(transfers), seconds, start)

    # The cheapest assignment may have no legal order of moves.
    candidate = to_transfers(order_moves(cluster, weights, bin_of, variant_of, len(transfers)))
    candidate = place_waiting_last(cluster, candidate)
    candidate_final = replay_transfers(cluster, weights, candidate)
    is_as_good = candidate_final is not None and candidate_final.objective() <= final.objective() + MIN_GAIN
    if is_as_good and (rounded_cost(candidate), len(candidate)) < (rounded_cost(transfers), len(transfers)):
        transfers = candidate
    return transfers, rounded_cost(transfers) <= min_cost

"""From a snapshot to a plan: choose an objective, repair broken rules, search for moves, and assemble the document."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import takewhile
from typing import NamedTuple

import numpy as np

from allocenv.core import BoolArray
from allocenv.core.solving import clock
from allocenv.planner import PlanResult
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.cluster.text import count_of, resolve_machine_names, vm_noun
from allocenv.problems.vm.overloads import pin_on_overloaded
from allocenv.problems.vm.pending import placeholder_mask
from allocenv.problems.vm.problem import VMRescheduling, planning_problem
from allocenv.problems.vm.reward.objective import CompiledObjective, Objective
from allocenv.problems.vm.solvers.bounds import lower_bound
from allocenv.problems.vm.solvers.packing.savings import SavingsPlan
from allocenv.tools.vm.plan.assembly import make_plan
from allocenv.tools.vm.plan.document import DRAIN_PREFIX, HOST_CAP, WAVE_CAP, Pending, Plan
from allocenv.tools.vm.plan.gpus import gpu_change, machines_with_gpu_shares
from allocenv.tools.vm.plan.preferences import retarget_for_preferences
from allocenv.tools.vm.plan.transfers import Transfer
from allocenv.tools.vm.search.consolidation import empty_by_price, empty_by_size, machine_sizes
from allocenv.tools.vm.search.drain import remaining_vms, search_drain
from allocenv.tools.vm.search.gangs import GangSearch
from allocenv.tools.vm.search.goals import default_objective, goal_value, validate_chunks, validate_fill
from allocenv.tools.vm.search.gpu_models import keep_gpu_models
from allocenv.tools.vm.search.repair import Repair, after_repairs, find_repairs, with_real_limits
from allocenv.tools.vm.search.replicas import keep_replicas_apart
from allocenv.tools.vm.search.scenarios import (
    avoid_machines,
    close_machines,
    evacuate,
    prepare_for_objective,
    request_room,
)
from allocenv.tools.vm.search.search import (
    PortfolioSearch,
    SearchOutcome,
    solution_without_actions,
    without_proofs,
)
from allocenv.tools.vm.search.shortfall import find_shortfall
from allocenv.utils.errors import UserError

# Fractions of the time limit, and minimum durations that apply however short the limit is.
MAX_PREPARATION_FRACTION = 0.5  # the most that choosing an objective and making repairs may take from the search
REPAIR_TIME_FRACTION = 0.3
MIN_REPAIR_SECONDS = 1.0
PREFERENCE_TIME_FRACTION = 0.1  # for retargeting moves to keep preferences
MIN_PREFERENCE_SECONDS = 0.3


class SnapshotPlan(NamedTuple):
    """A plan for a snapshot, and the data it was made from."""

    document: Plan
    result: PlanResult  # the solver, the bound and the time
    problem: VMRescheduling
    cluster: Cluster  # the snapshot as the plan sees it: see `prepare_for_objective`
    moves: list[Transfer]  # the document's moves as indices, followed by the placements of pending VMs
    snapshot: Cluster  # the input snapshot, plus the VMs to make room for
    savings: SavingsPlan | None = None  # set if machines have prices or differ in size
    limit: str = ""  # sentences about the options that are in the way of a better plan; see `limits.py`
    suggestion: str = ""  # a sentence about what the objective `fill` would achieve; see `suggest_fill`
    lacks_room: bool = False  # a drain fails for lack of room, so that more time or more moves would not complete it


@dataclass(frozen=True)
class PlanRequest:
    """What a plan is to achieve, and within which limits.

    Args:
        objective: the objective to minimise. If None, one is chosen that the cluster can improve.
        max_moves: the maximum number of migrations.
        drain_pms: the machines to empty; replaces the objective. `max_moves` then only limits the moves of other VMs.
        room: sizes of VMs to make room for, such as `cpu:64+memory:256`; replaces the objective.
        avoid: the machines to exclude as targets.
        goal: the objective value to reach with as few moves as possible, in the units of `goal_value`.
        min_savings_ratio: if machines have prices, the minimum ratio of savings to disruption, each measured as a
            fraction of its cluster-wide total.
        wave_cap: the maximum number of concurrent moves.
        host_cap: the maximum number of concurrent moves into and out of one host.
    """

    objective: str | None = None
    max_moves: int = 50
    drain_pms: Sequence[str] = ()
    room: Sequence[str] = ()
    avoid: Sequence[str] = ()
    goal: float | None = None
    min_savings_ratio: float = 0.5
    wave_cap: int = WAVE_CAP
    host_cap: int = HOST_CAP


ANY_IMPROVEMENT = PlanRequest()


class _Task(NamedTuple):
    """A request as it applies to a snapshot."""

    snapshot: Cluster  # with the VMs to make room for, and without room on the machines to avoid
    objective: str
    drain_pms: Sequence[str]  # by their ids
    avoid: Sequence[str]


def plan_snapshot(
    snapshot: Cluster,
    request: PlanRequest = ANY_IMPROVEMENT,
    seconds: float = 5.0,
    seed: int = 0,
    search: PortfolioSearch | None = None,
) -> SnapshotPlan:
    """Return the best plan for a snapshot found within `seconds`. Its first moves repair rules that are broken now.

    Args:
        snapshot: the cluster as it was read.
        request: what the plan is to achieve.
        seconds: the time limit.
        seed: the seed of the search.
        search: the solvers; by default the problem's own, and the pretrained agent.

    Raises:
        UserError: the objective does not apply to this cluster, or a named machine is not in it.
    """
    start_time = clock.now()
    snapshot, objective, drain_pms, avoid = _apply_request(snapshot, request)
    max_moves, room = request.max_moves, request.room

    cluster = close_machines(snapshot, drain_pms) if drain_pms else prepare_for_objective(snapshot, objective)
    goal = None if request.goal is None else goal_value(cluster, objective, request.goal)

    # If no migration can help any pending VM, there are no placeholders for the objective to count.
    is_hopeless = objective == "pending" and bool(snapshot.waiting) and snapshot.with_placeholders is None
    problem = planning_problem(cluster, "empty" if is_hopeless else objective, max_moves, goal)
    validate_fill(snapshot, problem.compiled_objective)
    validate_chunks(cluster, problem.objective, problem.compiled_objective)

    repair_seconds = max(REPAIR_TIME_FRACTION * seconds, MIN_REPAIR_SECONDS)
    repairs = find_repairs(cluster, problem.compiled_objective, max_moves, repair_seconds, drain_pms)
    seconds -= min(clock.now() - start_time, MAX_PREPARATION_FRACTION * seconds)

    if is_hopeless:
        attempt = _Attempt(repairs, cluster, _empty_outcome())
    else:
        search = search or PortfolioSearch()
        priorities = {entry.vm.id: entry.priority for entry in snapshot.waiting}
        move_search = _MoveSearch(
            cluster, objective, max_moves, goal, drain_pms, request.min_savings_ratio, seed, search, priorities
        )
        attempt = move_search.solve(repairs, seconds)

    if drain_pms and (cluster.spreads or len(attempt.repairs) < len(repairs)):
        attempt = _with_late_repairs(attempt, cluster, problem.compiled_objective, max_moves, repair_seconds, drain_pms)

    outcome = attempt.outcome
    tightened_rules = attempt.start.tightened
    is_proven = outcome.result.proven and not tightened_rules
    has_unplanned_vms = objective == "pending" and not room and any(entry.reason for entry in snapshot.waiting)
    result = without_proofs(outcome.result) if tightened_rules or has_unplanned_vms else outcome.result
    transfers = attempt.transfers
    all_repairs = [*attempt.repairs, *attempt.late_repairs]
    has_only_repairs = all_repairs and not outcome.transfers
    document = make_plan(
        cluster,
        problem.compiled_objective,
        objective,
        transfers,
        bound=-np.inf if drain_pms else result.bound,
        found_by="repair" if has_only_repairs else result.solution.found_by,
        wave_cap=request.wave_cap,
        host_cap=request.host_cap,
        drain=drain_pms,
        repair_reasons={repair.vm: repair.reason for repair in all_repairs},
    )
    document = replace(document, room=tuple(room), avoid=tuple(avoid), tightened=tightened_rules)
    document = replace(document, gpus=gpu_change(snapshot, cluster, transfers, drain_pms))
    document = _with_unmet_requests(document, snapshot, attempt, drain_pms, is_proven, max_moves)
    lacks_room = any(document.drain.values()) and bool(find_shortfall(attempt.start, drain_pms, snapshot.active))
    return SnapshotPlan(document, result, problem, cluster, transfers, snapshot, outcome.savings, lacks_room=lacks_room)


def _apply_request(snapshot: Cluster, request: PlanRequest) -> _Task:
    """Find the machines that a request names, choose its objective, and prepare the snapshot for both."""
    drain_pms = _resolve_machines(snapshot, request.drain_pms, "--drain")
    avoid = _resolve_machines(snapshot, request.avoid, "--avoid")

    prepared = keep_gpu_models(snapshot)
    if request.room:
        prepared = request_room(prepared, request.room)
    if avoid:
        prepared = avoid_machines(prepared, avoid)

    objective = "empty" if drain_pms else "pending" if request.room else request.objective
    if not objective:
        objective = default_objective(prepared, request.max_moves)
        if objective == "empty" and (unknown_machines := machines_with_gpu_shares(prepared)):
            prepared = avoid_machines(prepared, unknown_machines)  # what a move there would cost is not known
            avoid = sorted({*avoid, *unknown_machines})

    objective = Objective.parse(objective).name or objective  # from here on, `2*balance` is `balance`
    return _Task(with_real_limits(prepared), objective, drain_pms, avoid)


class _Attempt(NamedTuple):
    """Repairs, and the moves that solvers have found after them."""

    repairs: Sequence[Repair]
    start: Cluster  # the cluster after the repairs, as the solvers saw it
    outcome: SearchOutcome
    late_repairs: Sequence[Repair] = ()  # in the room that a drain has left

    @property
    def transfers(self) -> list[Transfer]:
        """All moves, in order."""
        late_transfers = [repair.transfer for repair in self.late_repairs]
        return [repair.transfer for repair in self.repairs] + self.outcome.transfers + late_transfers


@dataclass(frozen=True)
class _MoveSearch:
    """The search for the moves of a `PlanRequest`, once its objective and its machines are settled."""

    cluster: Cluster
    objective: str
    max_moves: int
    goal: float | None
    drain_pms: Sequence[str]
    min_savings_ratio: float
    seed: int
    search: PortfolioSearch
    priorities: Mapping[str, int]  # of the pending VMs, by id

    @property
    def must_place_vms(self) -> bool:
        """Whether specific VMs need a machine, because they are pending or on a drained machine."""
        return bool(self.drain_pms) or self.objective == "pending"

    def solve(self, repairs: Sequence[Repair], seconds: float) -> _Attempt:
        """Search for the moves that follow the repairs, or that do better without them."""
        if not repairs or not self.must_place_vms:
            return self._solve_after(repairs, seconds)

        # Repairs must not use up the room or the moves for what was asked.
        with_repairs = self._solve_after(repairs, seconds / 2)
        if self._count_unplaced(with_repairs) == 0:
            return with_repairs
        departures = list(takewhile(lambda repair: repair.reason.startswith(DRAIN_PREFIX), repairs))
        without_repairs = self._solve_after(departures, seconds / 2)
        return min(with_repairs, without_repairs, key=self._count_unplaced)

    def _solve_after(self, repairs: Sequence[Repair], seconds: float) -> _Attempt:
        cluster = after_repairs(self.cluster, repairs)
        if not self.must_place_vms:  # placing VMs takes priority over keeping replicas apart
            cluster = pin_on_overloaded(keep_replicas_apart(cluster), self.objective)

        max_moves = self.max_moves - _count_limited(
            self.cluster, [repair.transfer for repair in repairs], self.drain_pms
        )
        if repairs and max_moves == 0:  # only VMs that have to be placed may still move, since they do not count
            cluster = replace(cluster, movable=cluster.movable & self._evacuation_mask(cluster)[cluster.bin_of])
            max_moves = 1

        if self.drain_pms:
            search_cluster = evacuate(cluster, self.drain_pms)
            if search_cluster is cluster:  # no VM can leave
                return _Attempt(repairs, cluster, _empty_outcome())
            outcome = search_drain(self.search, cluster, search_cluster, max_moves, seconds, self.seed)
            objective = VMRescheduling.on(search_cluster, objective="pending").compiled_objective
        else:
            search_cluster = cluster
            problem = planning_problem(cluster, self.objective, max_moves, self.goal)
            outcome = self._optimise(problem, cluster, max_moves, seconds)
            objective = problem.compiled_objective

        preference_seconds = max(PREFERENCE_TIME_FRACTION * seconds, MIN_PREFERENCE_SECONDS)
        transfers = retarget_for_preferences(search_cluster, objective, outcome.transfers, preference_seconds)
        return _Attempt(repairs, cluster, outcome._replace(transfers=transfers))

    def _optimise(self, problem: VMRescheduling, cluster: Cluster, max_moves: int, seconds: float) -> SearchOutcome:
        """Minimise the objective. For `empty`, machines are weighted by price or size if these differ."""
        if self.objective == "pending" and (cluster.gangs or cluster.pending_affinities):
            return GangSearch(self.search, cluster, problem.compiled_objective, max_moves, self.seed).run(
                self.priorities, seconds
            )

        if self.objective == "empty" and self.goal is None:
            if len(cluster.price):
                return empty_by_price(problem, cluster, seconds, self.seed, self.min_savings_ratio)
            if (sizes := machine_sizes(cluster)) is not None:
                return empty_by_size(self.search, problem, cluster, sizes, seconds, self.seed)

        outcome = self.search.run(problem, cluster, max_moves, seconds, self.seed)
        if outcome.result.proven or self.objective == "pending" or cluster.tightened:
            return outcome

        bound = max(outcome.result.bound, lower_bound(cluster, problem.compiled_objective, max_moves))
        return outcome._replace(result=replace(outcome.result, bound=bound))

    def _evacuation_mask(self, cluster: Cluster) -> BoolArray:
        """Return a mask [N] of the machines that VMs must leave: placeholders and drained machines."""
        return placeholder_mask(cluster) | np.isin(cluster.pm_ids, self.drain_pms)

    def _count_unplaced(self, attempt: _Attempt) -> int:
        """Return how many VMs are still pending, or still on machines to drain."""
        final = attempt.start.after_moves(attempt.outcome.transfers)
        return int(self._evacuation_mask(final)[final.bin_of].sum())


def _count_limited(cluster: Cluster, transfers: Sequence[Transfer], drain_pms: Sequence[str]) -> int:
    """Return the number of transfers that count towards the move limit. VMs on drained machines have to move anyway."""
    return sum(cluster.pm_ids[cluster.bin_of[vm]] not in drain_pms for vm, _, _ in transfers)


def _with_late_repairs(
    attempt: _Attempt,
    cluster: Cluster,
    weights: CompiledObjective,
    max_moves: int,
    seconds: float,
    drain_pms: Sequence[str],
) -> _Attempt:
    """Add the repairs that are still possible after a drain, which has taken priority over them."""
    is_moved = np.isin(np.arange(cluster.n_vms), [vm for vm, _, _ in attempt.transfers])
    drained = replace(cluster.after_moves(attempt.transfers), movable=cluster.movable & ~is_moved)

    moves_left = max_moves - _count_limited(cluster, attempt.transfers, drain_pms)
    late_repairs = find_repairs(drained, weights, moves_left, seconds, drain_pms, is_after_drain=True)
    return attempt._replace(late_repairs=late_repairs)


def _resolve_machines(snapshot: Cluster, names: Sequence[str], option: str) -> list[str]:
    """Return the ids of the machines that an option names. Raises UserError for an unknown one."""
    machines = resolve_machine_names(names, snapshot.pm_ids)
    if unknown := set(machines).difference(snapshot.pm_ids):
        examples = ", ".join(snapshot.pm_ids[:5]) + (", ..." if snapshot.n_pms > 5 else "")
        raise UserError(f"{option}: expected a machine of the snapshot ({examples}), got {min(unknown)!r}.")
    return machines


def _empty_outcome() -> SearchOutcome:
    solution = replace(solution_without_actions(), optimal=True)
    return SearchOutcome(PlanResult(solution, start=0.0), transfers=[])


def _with_unmet_requests(
    document: Plan, snapshot: Cluster, attempt: _Attempt, drain_pms: Sequence[str], proven: bool, max_moves: int
) -> Plan:
    """Add the VMs that stay pending or stay on drained machines to the plan, each with the reason."""
    outcome = attempt.outcome
    unplaced_vms = [
        replace(entry, reason=outcome.pending_reasons.get(entry.vm, entry.reason))
        for entry in _unplaced_vms(snapshot, document, proven, max_moves)
    ]

    no_room_reason = "found no room elsewhere in time"
    if outcome.result.proven:
        no_room_reason = "finds no room elsewhere" if proven else "found no room elsewhere"
    later_transfers = attempt.transfers[len(attempt.repairs) :]
    stranded_vms = remaining_vms(attempt.start, drain_pms, later_transfers, snapshot.active, no_room_reason)
    return replace(document, pending=(*document.pending, *unplaced_vms), drain=stranded_vms)


def _unplaced_vms(snapshot: Cluster, document: Plan, proven: bool, max_moves: int) -> list[Pending]:
    """Return the VMs that the plan leaves pending, each with the reason."""
    no_plan = f"no plan of at most {count_of(max_moves, 'move')}"
    if proven:
        reason = f"{no_plan} makes room for it"
    elif document.tightened:
        reason = f"{no_plan} that makes room for it was found"
    else:
        reason = f"{no_plan} that makes room for it was found in time"

    if document.objective != "pending":
        reason = "not planned for: use --objective pending"
    elif snapshot.pin_reasons:
        reason += f" ({len(snapshot.pin_reasons)} of {snapshot.n_vms} running {vm_noun(snapshot)}s may not move)"

    # The VMs to make room for come first, and then only they are planned for.
    requested_vms = snapshot.waiting[: len(document.room)] if document.room else snapshot.waiting
    placed_ids = {entry.vm for entry in document.pending}
    return [
        Pending(entry.vm.id, None, entry.reason or reason) for entry in requested_vms if entry.vm.id not in placed_ids
    ]

"""Plans for a snapshot: the choice of an objective, the search for moves, and their order."""

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

import numpy as np

from allocenv.core import Array, IntArray
from allocenv.core.clock import perf_counter
from allocenv.core.resource_state import room_mask
from allocenv.core.solver import Solution, SolverOptions, SolverSpec
from allocenv.planner import PlanResult, run_portfolio
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.objective import Objective, Rules, compile_rules, objective_of, term_rows
from allocenv.problems.vm.pending import PLACEHOLDER_PREFIX, is_placeholder, place_waiting_last, placeholder_mask
from allocenv.problems.vm.placement import Placement
from allocenv.problems.vm.plan.defaults import machine_sizes, with_replicas_apart
from allocenv.problems.vm.plan.drain import drained, held_on
from allocenv.problems.vm.plan.repair import Repair, after_repairs, find_repairs, with_real_limits
from allocenv.problems.vm.plan.steps import (
    HOST_CAP,
    WAVE_CAP,
    Move,
    Moves,
    Pending,
    Plan,
    Transfer,
    carry_out,
    reasons_of,
    replayed,
    takes_of,
    waves_of,
)
from allocenv.problems.vm.plan.violations import violations_of
from allocenv.problems.vm.problem import VM, planning_problem
from allocenv.problems.vm.scenarios import avoid_machines, close_machines, evacuate, prepare_for_objective, request_room
from allocenv.problems.vm.solvers.actions import moves_of
from allocenv.problems.vm.solvers.kinds import is_small
from allocenv.problems.vm.solvers.reachable import REACH_SHARE
from allocenv.problems.vm.solvers.registry import solvers_for as default_solvers
from allocenv.problems.vm.text import resolve_machine_names
from allocenv.problems.vm.units import UNITS, amount_text

if TYPE_CHECKING:
    from allocenv.problems.vm.solvers.savings import SavingsPlan

CHUNK = 16  # cores; chunk size of the fragment rate in papers on VM rescheduling
TRIES = 20_000  # of the search that tests whether an objective can be improved
SECONDS = 5.0  # time limit of that search, for large clusters
LEAST_SHARE = 0.3  # of the time limit, for the search, whatever reading takes
CHOICE_SHARE = 0.5  # of the time limit, at most, for the choice of an objective
PREFERENCE_SHARE, PREFERENCE_SECONDS = 0.1, 0.3  # of the time limit, and at least, for targets that keep preferences
REPAIR_SHARE = 0.3  # of the time limit, at most, for repairs
REPAIR_SECONDS = 1.0  # that repairs may take, however short the limit
COUNT_SHARE = 0.3  # of the time limit, to empty most machines before their sizes are weighed
SIZE_WORTH = 0.01  # `worth` where sizes stand in for prices: so low that moves only break ties
SHORTER_SHARE = 0.2  # of the time limit, to save moves once waiting VMs have places
SHORTER_PLACES = 5_000  # of kinds of VMs on machines, at most, for the exact solver to do that
EXACT_A_SECOND = 6_000  # VMs that the exact solver takes in
EPSILON = 1e-9  # smaller gains are rounding errors
TOLERANCE = 1e-12


class SnapshotPlan(NamedTuple):
    """A plan for a snapshot, and the data it was made from."""

    document: Plan
    result: PlanResult
    problem: VM
    cluster: Cluster  # the snapshot as the plan sees it: see `prepare_for_objective`
    moves: Moves
    snapshot: Cluster  # with the VMs to make room for
    saved: "SavingsPlan | None" = None  # if machines have prices or differ in size


def plan_snapshot(
    snapshot: Cluster,
    objective: str | None = None,
    max_moves: int = 50,
    seconds: float = 5.0,
    seed: int = 0,
    *,
    drain_pms: Sequence[str] = (),
    room: Sequence[str] = (),
    avoid: Sequence[str] = (),
    goal: float | None = None,
    wave_cap: int = WAVE_CAP,
    host_cap: int = HOST_CAP,
    worth: float = 0.5,
    solvers_for: Callable[[VM], Mapping[str, SolverSpec]] = default_solvers,
    listener: Callable[[VM, float], None] | None = None,
) -> SnapshotPlan:
    """Return the best plan for a snapshot found within `seconds`. Its first moves repair rules that are broken now.

    Args:
        objective: the objective to minimise; None: choose one that this cluster can improve.
        drain_pms: machines that have to be emptied, instead of an objective. `max_moves` then limits the moves of other
            VMs, which make room.
        room: sizes of VMs to make room for, such as `cpu:64+memory:256`, instead of an objective.
        avoid: machines that receive no VMs.
        goal: objective value to reach with as few moves as possible; for `empty`, see `goal_of`.
        worth: least savings for a unit of disruption, both as shares of the totals, if machines have prices.
        solvers_for: returns the solvers to run, given the problem.
        listener: called with the problem and the objective at every improvement.

    Raises:
        ValueError: an objective that does not apply to this cluster, or a machine that it does not have.
    """
    began = perf_counter()
    drain_pms, avoid = resolve_machine_names(drain_pms, snapshot.pm_ids), resolve_machine_names(avoid, snapshot.pm_ids)
    for option, names in {"drain": drain_pms, "avoid": avoid}.items():
        if unknown := set(names) - set(snapshot.pm_ids):
            some = ", ".join(snapshot.pm_ids[:5]) + (", ..." if snapshot.n_pms > 5 else "")
            raise ValueError(f"--{option}: expected a machine of the snapshot ({some}), got {min(unknown)!r}.")
    if room:
        snapshot, objective = request_room(snapshot, room), "pending"
    if avoid:
        snapshot = avoid_machines(snapshot, avoid)
    objective = "empty" if drain_pms else objective or default_objective(snapshot, max_moves)
    snapshot = with_real_limits(snapshot)
    cluster = close_machines(snapshot, drain_pms) if drain_pms else prepare_for_objective(snapshot, objective)
    stuck = (
        objective == "pending" and snapshot.waiting and not snapshot.with_placeholders
    )  # no migration can help any of them
    if goal is not None:
        goal = goal_of(cluster, objective, goal)
    problem = planning_problem(cluster, "empty" if stuck else objective, max_moves, goal)
    expect_possible(cluster, problem.objective, problem.rules)

    repairs = find_repairs(cluster, problem.rules, max_moves, max(REPAIR_SHARE * seconds, REPAIR_SECONDS), drain_pms)
    seconds -= min(perf_counter() - began, CHOICE_SHARE * seconds)
    search = partial(_search, solvers_for=solvers_for, listener=listener)
    solve = partial(_solve, cluster, objective, max_moves, goal, drain_pms, worth, seed, search)
    if stuck:
        result = _Result(repairs, cluster, _no_moves(), [])
    elif repairs and (drain_pms or objective == "pending"):
        result = solve(repairs, seconds / 2)
        if result.unplaced(drain_pms):  # repairs must not use up the room or the moves for what was asked
            result = min(result, solve([], seconds / 2), key=lambda result: result.unplaced(drain_pms))
    else:
        result = solve(repairs, seconds)

    found = result.found
    tightened = result.start.tightened
    if tightened:  # proofs and bounds hold for the stricter problem only
        found = replace(found, bound=-np.inf, solution=replace(found.solution, bound=-np.inf, optimal=False))
    moves = [*(repair.move for repair in result.repairs), *result.moves]
    document = make_plan(
        cluster,
        problem.rules,
        objective,
        moves,
        bound=-np.inf if drain_pms else found.bound,
        found_by=found.solution.found_by if result.moves or not moves else "repair",
        wave_cap=wave_cap,
        host_cap=host_cap,
        drain=drain_pms,
        repairs={repair.move[0]: repair.reason for repair in result.repairs},
    )
    document = replace(document, room=tuple(room), avoid=tuple(avoid), tightened=tightened)
    asked = snapshot.waiting[: len(room) or None]
    left = _left_waiting(replace(snapshot, waiting=asked), document, found, max_moves)
    document = replace(document, pending=(*document.pending, *left))
    if drain_pms:
        why = "finds no room elsewhere" if result.found.proven else "found no room elsewhere in time"
        document = replace(document, drain=held_on(result.start, drain_pms, result.moves, snapshot.active, why))
    return SnapshotPlan(document, found, problem, cluster, moves, snapshot, result.saved)


class _Result(NamedTuple):
    """Repairs, and the moves that solvers have found after them."""

    repairs: Sequence[Repair]
    start: Cluster  # after the repairs, as the solvers saw it
    found: PlanResult
    moves: Moves
    saved: "SavingsPlan | None" = None

    def unplaced(self, drain_pms: Sequence[str]) -> int:
        """Return how many VMs still wait, or are still on machines to drain."""
        to_leave = placeholder_mask(self.start) | np.isin(self.start.pm_ids, drain_pms)
        return int(to_leave[self.start.after_moves(self.moves).bin_of].sum())


def _no_moves() -> PlanResult:
    return PlanResult(Solution(np.zeros((0, 2), np.int32), 0.0, optimal=True), start=0.0)


def _solve(
    cluster: Cluster,
    objective: str,
    max_moves: int,
    goal: float | None,
    drain_pms: Sequence[str],
    worth: float,
    seed: int,
    search: Callable[..., tuple[PlanResult, Moves]],
    repairs: Sequence[Repair],
    seconds: float,
) -> _Result:
    """Search for the moves that follow the repairs. The arguments are those of `plan_snapshot`."""
    cluster = after_repairs(cluster, repairs)
    if not drain_pms and objective != "pending":  # a pod that needs a node matters more; the plan then names replicas
        cluster = with_replicas_apart(cluster)
    max_moves -= len(repairs)
    if repairs and not max_moves:  # only VMs that do not count as moves are left: those that wait or are drained
        to_leave = placeholder_mask(cluster) | np.isin(cluster.pm_ids, drain_pms)
        cluster = replace(cluster, movable=cluster.movable & to_leave[cluster.bin_of])
        max_moves = 1
    searched = evacuate(cluster, drain_pms) if drain_pms else cluster
    if drain_pms and searched is cluster:
        return _Result(repairs, cluster, _no_moves(), [])

    problem = planning_problem(cluster, objective, max_moves, goal)
    saves = objective == "empty" and goal is None
    saved = None
    if drain_pms:
        found, moves = drained(cluster, searched, max_moves, seconds, seed, search)
    elif saves and len(cluster.price):
        found, moves, saved = _save(cluster, problem, seconds, seed, worth)
    elif saves and (sizes := machine_sizes(cluster)) is not None:
        found, moves, saved = _empty_by_size(cluster, problem, sizes, seconds, seed, search)
    else:
        found, moves = search(problem, cluster, max_moves, seconds, seed)
        if not found.proven and objective != "pending" and not cluster.tightened:
            from allocenv.problems.vm.solvers.bounds import lower_bound

            found = replace(found, bound=max(found.bound, lower_bound(cluster, problem.rules, max_moves)))

    rules = VM.on(searched, objective="pending").rules if drain_pms and moves else problem.rules
    moves = with_preferences(searched, rules, moves, max(PREFERENCE_SHARE * seconds, PREFERENCE_SECONDS))
    return _Result(repairs, cluster, found, moves, saved)


def _save(
    cluster: Cluster, problem: VM, seconds: float, seed: int, worth: float
) -> tuple[PlanResult, Moves, "SavingsPlan"]:
    """Empty the machines whose price is worth the disruption."""
    from allocenv.problems.vm.solvers.savings import maximise_savings

    saved = maximise_savings(cluster, problem.rules, problem.max_moves, seconds, seed, min_ratio=worth)
    moves = [(int(vm), int(pm), int(variant)) for vm, pm, variant in saved.moves]
    found = PlanResult(Solution(np.zeros((0, 2), np.int32), 0.0, found_by="savings"), 0.0, seconds=saved.seconds)
    return found, moves, saved


def _empty_by_size(
    cluster: Cluster,
    problem: VM,
    sizes: Array,
    seconds: float,
    seed: int,
    search: Callable[..., tuple[PlanResult, Moves]],
) -> tuple[PlanResult, Moves, "SavingsPlan"]:
    """Empty as much capacity as possible. The solvers and agents that count machines take part with their best plan."""

    def rank(moves: Moves) -> tuple[float, float]:
        in_use = np.unique(cluster.after_moves(moves).bin_of)
        return round(float(sizes[in_use].sum()), 6), float(sum(cluster.cost[vm] for vm, *_ in moves))

    began = perf_counter()
    counted, counted_moves = search(problem, cluster, problem.max_moves, COUNT_SHARE * seconds, seed)
    found, moves, saved = _save(replace(cluster, price=sizes), problem, (1 - COUNT_SHARE) * seconds, seed, SIZE_WORTH)
    if rank(counted_moves) <= rank(moves):
        moves = counted_moves
        found = replace(found, solution=replace(found.solution, found_by=counted.solution.found_by))
    return replace(found, seconds=perf_counter() - began), moves, saved


def _search(
    problem: VM,
    cluster: Cluster,
    max_moves: int,
    seconds: float,
    seed: int,
    solvers_for: Callable[[VM], Mapping[str, SolverSpec]],
    listener: Callable[[VM, float], None] | None,
) -> tuple[PlanResult, Moves]:
    """Run the planner, and return what it found and its moves: those of waiting VMs last, useless ones left out."""

    def tell(at: float, who: str, cost: float) -> None:
        if listener is not None:
            listener(problem, cost)

    began, cut = perf_counter(), False
    shorten = "exact" in solvers_for(problem) and _may_shorten(cluster, problem)
    shortening = SHORTER_SHARE * seconds if problem.places_vms else 0.0
    while True:
        solvers = dict(solvers_for(problem))
        if cluster.n_vms > EXACT_A_SECOND * seconds:
            solvers.pop("exact", None)  # its first round alone would take longer than the limit
        elif "exact" in solvers and is_small(cluster, problem.rules):
            solvers["exact"] = solvers["exact"]._replace(role="quick")  # a proof comes before search is even compiled
        if shorten:  # the rest of the time is better spent on cheaper moves to the objective
            solvers = {"counting": SolverSpec(partial(_counted, ends=True), "quick"), **solvers}
        elif problem.goal is None and (problem.move_price == 0 or problem.objective == "empty"):
            solvers["counting"] = SolverSpec(_counted, "quick")
        found = run_portfolio(problem, cluster, solvers, seconds - shortening, seed, listener=tell)
        steps = [(int(vm), int(pm), int(variant)) for vm, pm, variant in moves_of(problem, found.solution.actions)]
        moves = place_waiting_last(cluster, without_useless(cluster, problem.rules, steps))
        if shortening and moves and not found.proven:
            from allocenv.problems.vm.solvers.shortening import shorten_plan

            moves = place_waiting_last(cluster, shorten_plan(cluster, problem.rules, moves, shortening))
        excess = sum(not is_placeholder(cluster, int(cluster.bin_of[vm])) for vm, _, _ in moves) - max_moves
        if excess <= 0:
            break
        # Steps reserved for waiting VMs that found no place were used for migrations: plan again with fewer steps.
        cut, problem = True, replace(problem, max_moves=problem.max_moves - excess)
    if cut:
        found = replace(found, bound=-np.inf, solution=replace(found.solution, bound=-np.inf, optimal=False))
    if moves and found.proven and not found.solution.optimal:
        cheapest_assignment = problem.objective == "empty" and _are_cheapest(cluster, np.array(moves))
        if shorten and not cheapest_assignment:
            left = max(seconds - (perf_counter() - began), PREFERENCE_SHARE * seconds)
            moves, cheapest_assignment = _shortened(cluster, problem.rules, moves, left)
        found = replace(found, solution=replace(found.solution, optimal=cheapest_assignment))
    return replace(found, seconds=perf_counter() - began), moves


def _may_shorten(cluster: Cluster, problem: VM) -> bool:
    """Return whether an exact solver can look for cheaper moves to the same objective."""
    if problem.move_price and is_small(cluster, problem.rules):
        return False  # it finds the cheapest moves at once
    priced = problem.rules._replace(move_price=1.0)  # so that it tells VMs of different cost apart
    return problem.goal is None and not priced.load_weight and is_small(cluster, priced, SHORTER_PLACES)


def _shortened(cluster: Cluster, rules: Rules, moves: Moves, seconds: float) -> tuple[Moves, bool]:
    """Return the cheapest moves found that reach the same objective, and whether cheaper ones are proven impossible."""
    from allocenv.problems.vm.solvers.exact import cheapest_assignment
    from allocenv.problems.vm.solvers.ordering import order_moves

    if (waits := placeholder_mask(cluster)[cluster.bin_of]).any():
        from allocenv.problems.vm.solvers.reachable import search_reachable
        from allocenv.problems.vm.solvers.shortening import shorten_plan

        limit, began = sum(not waits[vm] for vm, *_ in moves), perf_counter()
        reached = search_reachable(cluster, rules, limit, REACH_SHARE * seconds)
        if reached is not None and reached.proven:
            return [(vm, pm, variant) for vm, pm, variant in reached.moves.tolist()], True
        moves = place_waiting_last(cluster, shorten_plan(cluster, rules, moves, SHORTER_SHARE * seconds))
        seconds = max(seconds - (perf_counter() - began), 0.0)

    def cost(steps: Moves) -> tuple[float, int]:
        return round(float(sum(cluster.cost[vm] for vm, *_ in steps)), 6), len(steps)

    end = replayed(cluster, rules, moves)
    assert end is not None
    bin_of, variant_of, least = cheapest_assignment(cluster, rules, len(moves), seconds, (end.bin_of, end.variant_of))
    steps = order_moves(cluster, rules, bin_of, variant_of, len(moves)).tolist()
    others = place_waiting_last(cluster, [(vm, pm, variant) for vm, pm, variant in steps])
    after = replayed(cluster, rules, others)
    if cost(others) < cost(moves) and after is not None and after.objective() <= end.objective() + EPSILON:
        moves = others
    return moves, cost(moves)[0] <= least


def _counted(problem: VM, instance: Cluster, options: SolverOptions, ends: bool = False) -> Solution:
    """Return the solution so far with the bound by counting, which ends the planning if it has been reached.

    As long as cheaper moves may reach the same objective, there is no bound, so that the search for them goes on,
    unless it `ends` anyway.
    """
    from allocenv.problems.vm.solvers.bounds import lower_bound

    found = options.start or Solution(np.zeros((0, 2), np.int32), objective_of(instance, problem.rules))
    if problem.move_price and not ends and not _are_cheapest(instance, moves_of(problem, found.actions)):
        return found
    return replace(found, bound=lower_bound(instance, problem.rules, problem.max_moves))


def _are_cheapest(cluster: Cluster, moves: IntArray) -> bool:
    """Return whether no moves of a lower cost can empty as many machines.

    All VMs of an emptied machine have to move, so the machines with the cheapest VMs give a lower bound.
    """
    bin_of = cluster.bin_of.copy()
    bin_of[moves[:, 0]] = moves[:, 1]
    held, left = (np.bincount(bins, minlength=cluster.n_pms)[cluster.active] for bins in (cluster.bin_of, bin_of))
    costs = np.bincount(cluster.bin_of, cluster.cost, cluster.n_pms)[cluster.active][held > 0]
    emptied = max(np.count_nonzero(left == 0) - np.count_nonzero(held == 0), 0)
    return bool(cluster.cost[moves[:, 0]].sum(dtype=float) <= np.sort(costs)[:emptied].sum() + EPSILON)


def goal_of(cluster: Cluster, objective: str, goal: float) -> float:
    """Return the objective value to reach: for `empty`, `goal` is the share (below 1) or number of machines to empty.

    Raises:
        ValueError: a goal for `pending`, or no machine to empty.
    """
    if objective == "pending":
        raise ValueError("--goal: expected an --objective with a value to reach, such as empty, not pending.")
    if objective != "empty" or not np.isfinite(goal):
        return goal
    if goal <= 0:
        raise ValueError(f"--goal: expected a share of the machines to empty such as 0.3, or a number, got {goal:g}.")
    held = np.bincount(cluster.bin_of, minlength=cluster.n_pms)[cluster.active]
    more = np.ceil(goal * cluster.n_pms - EPSILON) if goal < 1 else np.ceil(goal)
    return float(-((held == 0).sum() + more - 0.5) / max(len(held), 1))  # half a machine is out of reach of rounding


def shortfall(planned: SnapshotPlan) -> str:
    """Return how near the plan comes to a goal that it misses; empty if there is none."""
    document, goal = planned.document, planned.problem.goal
    if goal is None or document.after <= goal + EPSILON:
        return ""
    if document.objective != "empty":
        return f"The goal was missed: {document.objective} is {document.after:.4f} after the plan, not {goal:g}."
    machines = int(planned.cluster.active.sum())
    wanted, emptied = ((document.before - value) * machines for value in (goal, document.after))
    return f"The goal was missed: the plan empties {round(emptied)} machines, not {round(wanted + 0.5)}."


def _left_waiting(snapshot: Cluster, document: Plan, found: PlanResult, max_moves: int) -> list[Pending]:
    """Return the VMs that the plan leaves waiting, with the reason."""
    placed = {one.vm for one in document.pending}
    stay = f"; {len(snapshot.pin_reasons)} of {snapshot.n_vms} may not move" if snapshot.pin_reasons else ""
    no_plan = f"no plan of at most {max_moves} move{'' if max_moves == 1 else 's'}"
    if document.objective != "pending":
        why = "not planned for: use --objective pending"
    elif found.proven:
        why = f"{no_plan} makes room for it{stay}"
    else:
        why = f"{no_plan} that makes room for it was found{'' if document.tightened else ' in time'}{stay}"
    return [Pending(one.vm.id, None, one.reason or why) for one in snapshot.waiting if one.vm.id not in placed]


# --- Choice of the objective ---


def default_objective(cluster: Cluster, max_moves: int) -> str:
    """Choose an objective for the cluster.

    If VMs wait and are tried again, it is `pending`. Machines with NUMA nodes of at least 16 cores get free chunks
    of that size, unless a short search gains none but can empty a machine. Otherwise it is `empty`, even if no machine
    can be emptied: smaller chunks are not worth a move.
    """
    if any(one.retried for one in cluster.waiting):
        return "pending"
    chunk = largest_chunk(cluster)
    if cluster.n_cells <= 1 or chunk != f"cpu:{CHUNK}":
        return "empty"
    goals = [f"cpu:{CHUNK}", "empty"]
    return next((goal for goal in goals if _can_gain(prepare_for_objective(cluster, goal), goal, max_moves)), goals[0])


def largest_chunk(cluster: Cluster) -> str | None:
    """Return the 16-core chunk if machines have several NUMA nodes and one can hold it.

    Otherwise return the largest number of cores that a VM of the cluster requests.
    """
    if "cpu" not in cluster.cell_resources:
        return None
    c, unit = cluster.cell_resources.index("cpu"), UNITS["cpu"]
    cells = cluster.capacity[c : cluster.n_cells * len(cluster.cell_resources) : cluster.n_cells or 1]
    largest = int(cells[:, cluster.active].max(initial=0))
    if cluster.n_cells > 1 and largest >= CHUNK * unit:
        return f"cpu:{CHUNK}"
    asked = cluster.shape_demand[cluster.shape_of, c]
    fitting = asked[(asked > 0) & (asked <= largest)]
    return f"cpu:{int(fitting.max()) / unit:g}" if len(fitting) else None


def expect_possible(cluster: Cluster, objective: str, rules: Rules) -> None:
    """Raise ValueError if a chunk of the objective fits on no machine, even without VMs."""
    for t, term in enumerate(Objective.parse(objective).terms):
        largest = int(cluster.capacity[term_rows(rules, t)][:, cluster.active].max(initial=0))
        if largest < rules.term_chunk[t]:
            raise ValueError(
                f"--objective: expected a chunk that fits on a machine, got {term.resource}:{term.chunk:g}; "
                f"the largest has {amount_text(term.resource, largest)}. Try {largest_chunk(cluster)} or empty."
            )


def _can_gain(cluster: Cluster, objective: str, max_moves: int) -> bool:
    if not cluster.can_move.any():
        return False
    from allocenv.problems.vm.solvers.drain import drain
    from allocenv.problems.vm.solvers.greedy import greedy

    rules = compile_rules(Objective.parse(objective), cluster.n_cells, cluster.cell_resources, cluster.host_resources)
    one_gain = rules._replace(goal=objective_of(cluster, rules) - EPSILON)
    found = drain(cluster, one_gain, max_moves, SECONDS) if rules.empty_weight else greedy(cluster, one_gain, 1).moves
    if len(found):
        return True
    from allocenv.problems.vm.solvers.annealing import anneal

    tries = max(TRIES, 100 * int(np.count_nonzero(cluster.can_move)))
    return anneal(cluster, rules, min(max_moves, cluster.n_vms), SECONDS, 0, tries=tries).objective < one_gain.goal


# --- From moves to a plan ---


def make_plan(
    cluster: Cluster,
    rules: Rules,
    objective: Objective | str,
    moves: Sequence[Transfer],
    *,
    bound: float = -np.inf,
    found_by: str = "",
    wave_cap: int = WAVE_CAP,
    host_cap: int = HOST_CAP,
    drain: Collection[str] = (),
    repairs: Mapping[int, str] | None = None,
) -> Plan:
    """Build the plan from moves (vm index, pm index, variant), in this order.

    If the cluster has placeholder machines of waiting VMs, leaving one is not a move but an entry in `pending`. These
    steps must come last. `repairs` holds the reason of each VM that moves to repair a rule.

    Raises:
        ValueError: a move that is not legal when its turn comes.
    """
    now = Placement(cluster, rules)
    curve, steps = [now.objective()], []
    price = [_price(now)]
    for i, (vm, pm, variant) in enumerate(moves):
        obstacle = now.obstacle(vm, pm, variant)
        if obstacle is not None:
            raise ValueError(f"Expected legal moves, move {i + 1} is not: {obstacle.detail}.")
        steps.append(carry_out(now, vm, pm, variant))
        curve.append(now.objective())
        price.append(_price(now))
    reasons = reasons_of(cluster, rules, steps, drain, repairs)
    placed = [step for step in steps if is_placeholder(cluster, step.source)]
    steps = steps[: len(steps) - len(placed)]
    if any(is_placeholder(cluster, step.source) for step in steps):
        raise ValueError("Expected waiting VMs to be placed after all moves.")
    waves = waves_of(cluster, rules, moves[: len(steps)], wave_cap, host_cap)
    records = tuple(
        Move(
            order=i + 1,
            vm=cluster.vm_ids[step.vm],
            from_pm=cluster.pm_ids[step.source],
            from_cells=step.cells,
            to_pm=cluster.pm_ids[step.pm],
            to_cells=cluster.cells_of(step.vm, step.variant),
            takes=takes_of(cluster, step.vm),
            gain=step.gain,
            reason=reasons[i],
            wave=waves[i],
        )
        for i, step in enumerate(steps)
    )
    if cluster_waits := int(placeholder_mask(cluster)[cluster.bin_of].sum()):
        curve = [float(cluster_waits)] * len(steps) + [float(cluster_waits - len(placed))]
    known: dict[str, list[str]] = {cluster.owner_of.get(move.vm, ""): [] for move in records}
    for pod, owner in cluster.owner_of.items():
        if owner in known:
            known[owner].append(pod)
    held = np.bincount(cluster.bin_of, minlength=cluster.n_pms)
    return Plan(
        cluster.source, str(objective), tuple(curve), records, bound, found_by, wave_cap, host_cap,
        emptied=tuple(
            name
            for name, before, after in zip(cluster.pm_ids, held, now.n_held, strict=True)
            if before and not after and not name.startswith(PLACEHOLDER_PREFIX)
        ),
        pinned=dict(Counter(cluster.pin_reasons.values())),
        pending=tuple(
            Pending(
                cluster.vm_ids[step.vm],
                cluster.pm_ids[step.pm],
                f"fits on {cluster.pm_ids[step.pm]} {'once the moves are made' if steps else 'as it is'}",
                takes_of(cluster, step.vm),
            )
            for step in placed
        ),
        known={owner: tuple(pods) for owner, pods in known.items() if pods},
        price=tuple(price[: len(steps) + 1]) if len(cluster.price) else (),
        overcommit=cluster.overcommit,
        format=cluster.format,
        breaks=_broken(now),
        violations=violations_of(now),
    )  # fmt: skip


def _broken(now: Placement) -> dict[str, tuple[str, ...]]:
    """Return the preferences that held at the start and do not hold any more, with the VMs concerned."""
    cluster, found = now.cluster, defaultdict[str, list[str]](list)
    moved = np.flatnonzero(now.bin_of != cluster.bin_of).tolist()
    if not cluster.preferences or not moved:
        return {}
    start = cluster.machines_by_vm(cluster.bin_of)
    changed = {cluster.vm_ids[vm]: cluster.pm_ids[now.bin_of[vm]] for vm in moved}
    end, unchanged = start | changed, changed.keys().isdisjoint
    for rule in cluster.preferences:
        if not (unchanged(rule.vms) and unchanged(rule.counted)):
            found[rule.name] += sorted(rule.satisfied_vms(start) - rule.satisfied_vms(end))
    return {name: tuple(vms) for name, vms in found.items() if vms}


def _price(now: Placement) -> float:
    """Return the price an hour of the machines that hold VMs."""
    return float(now.cluster.price[now.n_held > 0].sum()) if len(now.cluster.price) else 0.0


def without_useless(
    cluster: Cluster, rules: Rules, steps: Sequence[Transfer], needed: Collection[int] = ()
) -> list[Transfer]:
    """Drop every step without which the plan stays legal and ends at no higher objective, the last ones first.

    The steps of the VMs `needed` are kept.
    """
    end, sources = Placement(cluster, rules), []
    for vm, pm, variant in steps:
        sources.append((int(end.bin_of[vm]), int(end.variant_of[vm])))
        end.move(vm, pm, variant)
    kept, now = list(steps), end.objective()
    for i in reversed(range(len(steps))):
        vm, pm, variant = steps[i]
        if vm in needed:
            continue
        fewer = kept[:i] + kept[i + 1 :]
        is_last = (int(end.bin_of[vm]), int(end.variant_of[vm])) == (pm, variant)
        if is_last:
            end.move(vm, *sources[i])
        changed = end.objective()
        if changed <= now + TOLERANCE and _stays_legal(cluster, rules, fewer, i, vm, sources[i][0]):
            kept, now = fewer, changed
        elif is_last:
            end.move(vm, pm, variant)
    # Others may have lost their use.
    return kept if len(kept) == len(steps) else without_useless(cluster, rules, kept, needed)


def _stays_legal(cluster: Cluster, rules: Rules, steps: Sequence[Transfer], i: int, vm: int, source: int) -> bool:
    """Return whether the steps are legal after the i-th has been dropped, so that its VM stays on the source."""
    grouped = bool((cluster.group_of[vm] >= 0).any()) or vm in cluster.spreads_of
    if not grouped and not any(one == vm or pm == source for one, pm, _ in steps[i:]):
        return True  # nobody needs the room
    return replayed(cluster, rules, steps) is not None


def with_preferences(cluster: Cluster, rules: Rules, steps: list[Transfer], seconds: float) -> list[Transfer]:
    """Return the steps with other targets where these keep preferences at no higher objective, within `seconds`."""
    if not cluster.preferences or not steps:
        return steps
    until = perf_counter() + seconds
    end = replayed(cluster, rules, steps)
    if end is None:
        return steps
    broken = _broken(end)

    def is_concerned(name: str) -> bool:
        return any(name in rule.vms or name in rule.counted for rule in cluster.preferences if rule.name in broken)

    for i, (vm, _, variant) in enumerate(steps):
        is_open = cluster.active & cluster.allowed[cluster.class_of[vm]] & room_mask(end.demand(vm, variant), end.free)
        if rules.empty_weight:  # an emptied machine may be dearer than another, which the objective does not see
            is_open &= end.n_held > 0
        for pm in np.flatnonzero(is_open).tolist():
            if not broken or perf_counter() > until:
                return steps
            if not is_concerned(cluster.vm_ids[vm]):
                break

            changed = [*steps[:i], (vm, pm, variant), *steps[i + 1 :]]
            other_end = replayed(cluster, rules, changed)
            if other_end is None or other_end.objective() > end.objective() + TOLERANCE:
                continue
            breaks = _broken(other_end)
            if sum(map(len, breaks.values())) < sum(map(len, broken.values())):
                steps = changed
                end = other_end
                broken = breaks
    return steps

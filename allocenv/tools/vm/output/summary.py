"""The summary of a plan: what it achieves, what is proven about it, and whether it does what was asked."""

import numpy as np

from allocenv.problems.vm.cluster.text import count_of, vm_noun
from allocenv.problems.vm.reward.objective import Objective, coefficients_of
from allocenv.tools.vm.plan.transfers import MIN_GAIN
from allocenv.tools.vm.planner import SnapshotPlan

PROVEN_GAP = 1e-6  # a gap to the bound below this fraction of the price counts as proven optimal
NO_BOUND = "We do not know how far this is from the optimum."


def summary_line(planned: SnapshotPlan) -> str:
    """Return the line with what the plan achieves, what is proven about it, its solver and its time."""
    outcome = achievement(planned)
    solver = f" with {planned.document.found_by}" if planned.document.moves else ""
    timing = f"Planning took {planned.result.seconds:.2f} s{solver}."
    return f"{outcome[0].upper()}{outcome[1:]}. {_guarantee(planned)} {timing}"


def agent_line(planned: SnapshotPlan, name: str) -> str:
    """Return the line with what the user's agent has contributed."""
    objectives = [objective for _, solver, objective in planned.result.history if solver == name]
    if not objectives:
        return f"The agent {name} did not contribute to this plan."
    return f"Without search, the agent {name} reaches {min(objectives):.4f} in at most half of the time limit."


def achievement(planned: SnapshotPlan) -> str:
    """Return what the plan achieves, for broken rules and for its objective."""
    violations = planned.document.violations
    if not violations:
        return _objective_outcome(planned)

    n_repaired = sum(violation.repaired for violation in violations)
    return f"{n_repaired} of {len(violations)} broken rules repaired; {_objective_outcome(planned)}"


def missed_goal_text(planned: SnapshotPlan) -> str:
    """Return a message about the missed goal; empty if there is no goal or it was reached."""
    plan = planned.document
    goal = planned.problem.goal
    if goal is None or plan.after <= goal + MIN_GAIN:
        return ""
    if plan.objective == "balance":
        after, wanted = _deviation_text(plan.after), _deviation_text(goal)
        return f"The goal was missed: the standard deviation is {after} after the plan, not {wanted}."
    if plan.objective != "empty":
        return f"The goal was missed: {plan.objective} is {plan.after:.4f} after the plan, not {goal:g}."

    n_active = int(planned.cluster.active.sum())
    n_emptied = round((plan.before - plan.after) * n_active)
    n_wanted = round((plan.before - goal) * n_active + 0.5)  # `goal_value` leaves a margin of half a machine
    return f"The goal was missed: the plan empties {count_of(n_emptied, 'machine')}, not {n_wanted}."


def is_complete(planned: SnapshotPlan) -> bool:
    """Return whether the plan reaches its goal, drains all machines, and places all VMs that it was to place."""
    plan = planned.document
    if missed_goal_text(planned) or len(plan.drained) < len(plan.drain):
        return False
    if plan.room:
        return plan.n_placed >= len(plan.room)
    return plan.objective != "pending" or plan.n_placed == len(plan.pending)


def _objective_outcome(planned: SnapshotPlan) -> str:
    plan = planned.document
    moves = count_of(len(plan.moves), "move")

    if plan.objective == "pending":
        return _placement_outcome(planned)
    if plan.drain:
        return f"{len(plan.drained)} of {len(plan.drain)} machines to drain emptied with {moves}"
    if planned.savings is not None and plan.price:
        savings = plan.price[0] - plan.price[-1]
        return f"{_emptied_text(planned)} with {moves}, which saves {savings:.2f} of {plan.price[0]:.2f} an hour"

    if plan.moves:
        return f"{_objective_change(planned)} with {moves}"
    if plan.violations:
        return f"no move found: {_unchanged_state(planned)}"
    if _meets_goal_already(planned):
        return f"The goal is met already: {_unchanged_state(planned)}"
    if planned.result.out_of_time and not planned.result.proven:
        return f"No gain found in time: {_unchanged_state(planned)}"
    if planned.limit:
        return f"No gain within the limits: {_unchanged_state(planned)}"
    if planned.suggestion:
        return f"No gain for this objective: {_unchanged_state(planned)}"
    return f"Nothing to be gained: {_unchanged_state(planned)}"


def _meets_goal_already(planned: SnapshotPlan) -> bool:
    plan = planned.document
    return planned.problem.goal is not None and not (plan.moves or plan.violations or missed_goal_text(planned))


def _placement_outcome(planned: SnapshotPlan) -> str:
    plan = planned.document
    noun = vm_noun(planned.snapshot)
    if plan.room:
        outcome = f"Room for {plan.n_placed} of {len(plan.room)} new {noun}s"
    else:
        outcome = f"{plan.n_placed} of {len(plan.pending)} pending {noun}s can be scheduled"

    if plan.moves:
        return f"{outcome} after {count_of(len(plan.moves), 'move')}"
    return f"{outcome} without a move" if plan.n_placed else outcome


def _emptied_text(planned: SnapshotPlan) -> str:
    return f"{len(planned.document.emptied)} of {planned.snapshot.n_pms} machines emptied"


def _objective_change(planned: SnapshotPlan) -> str:
    plan = planned.document
    if plan.objective == "empty":
        return _emptied_text(planned)
    if plan.objective == "balance":
        before, after = _deviation_text(plan.before), _deviation_text(plan.after)
        return f"the standard deviation of the machines' use goes from {before} to {after}"

    before, after = f"{plan.before:.4f}", f"{plan.after:.4f}"
    change = f"the objective {plan.objective} ({planned.problem.minimises}) goes from {before} to {after}"
    return f"{_emptied_text(planned)}: {change}" if plan.emptied else change


def _unchanged_state(planned: SnapshotPlan) -> str:
    plan = planned.document
    if plan.objective == "empty":
        n_machines = planned.cluster.n_pms
        n_empty = n_machines - len(np.unique(planned.cluster.bin_of))
        return f"{n_empty} of {n_machines} machines are empty already" if n_empty else "all machines stay in use"
    if plan.objective == "balance":
        return f"the standard deviation of the machines' use stays {_deviation_text(plan.before)}"
    return f"{plan.objective} stays {round(plan.before, 4) + 0.0:.4f}"  # adding 0.0 turns -0.0 into 0.0


def _deviation_text(variance: float) -> str:
    return f"{max(variance, 0.0) ** 0.5:.1%}"


def _guarantee(planned: SnapshotPlan) -> str:
    """Return a sentence on what is proven about the plan, for the cluster's own rules."""
    plan = planned.document
    result = planned.result

    if _meets_goal_already(planned):
        return "A plan without --goal may gain more."

    is_drained = plan.drain and len(plan.drained) == len(plan.drain)
    if is_drained and all(move.from_pm in plan.drain for move in plan.moves):
        return "No plan needs fewer moves."  # only VMs that have to leave are moved, once each
    if plan.tightened or plan.violations:  # repairs are greedy, so another plan may repair more
        return NO_BOUND

    if planned.savings is not None and np.isfinite(planned.savings.gap):
        return _savings_guarantee(planned.savings.gap, has_prices=bool(plan.price))

    if result.proven:
        has_fewest_moves = result.solution.optimal or not plan.moves
        return "This is proven optimal" + ("." if has_fewest_moves else ", although a shorter plan may do as well.")

    gap = plan.after - result.bound
    if plan.objective == "pending" or not 0 <= gap < np.inf:
        return NO_BOUND
    if plan.objective == "balance" and result.bound > 0:
        min_deviation = np.floor(1000 * result.bound**0.5) / 1000  # rounded down, so that it is still a bound
        return f"No plan within the move limit brings it below {min_deviation:.1%}."
    if counted_gap := _counted_gap(planned):
        return counted_gap
    if gap < abs(plan.after):  # a looser bound is not informative
        return f"This is at most {gap:.4f} above the optimum."
    return NO_BOUND


def _counted_gap(planned: SnapshotPlan) -> str:
    """Return a sentence on the most machines or chunks that a plan could free; empty for any other objective."""
    plan = planned.document
    objective = Objective.parse(plan.objective)
    if objective.balance or objective.fill or len(objective.terms) + bool(objective.empty) != 1:
        return ""

    unit = coefficients_of(planned.cluster, planned.problem.compiled_objective).unit
    n_freed = round((plan.before - plan.after) / unit)
    max_freed = int((plan.before - planned.result.bound + MIN_GAIN) / unit)
    if objective.empty:
        return f"No plan within the move limit empties more than {count_of(max_freed, 'machine')}."
    return f"It frees {count_of(n_freed, 'chunk')}, and no plan within the move limit frees more than {max_freed}."


def _savings_guarantee(gap: float, has_prices: bool) -> str:
    if gap >= PROVEN_GAP:
        margin = f"{gap:.1%} of the total {'price' if has_prices else 'capacity'}"
        return f"No plan can improve this trade-off between savings and disruption by more than {margin}."
    if has_prices:
        return "This is proven to be the best trade-off between savings and disruption."
    return "This is proven optimal if machines are weighted by their size."

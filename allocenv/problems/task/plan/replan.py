"""Replans the rest of a day: what has begun stays, entities go on from where they are, and little else changes."""

from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from allocenv.problems.task.plan.current import Activity, Now, read_current_plan
from allocenv.problems.task.plan.document import Journey, Plan
from allocenv.problems.task.plan.minimal_change import NEGLIGIBLE_SHIFT, Commitment, solve_with_few_changes
from allocenv.problems.task.plan.mission import FieldMission
from allocenv.problems.task.plan.progress import DayProgress
from allocenv.problems.task.plan.schedule import schedule_to_plan, sort_returns, sort_services
from allocenv.problems.task.plan.terminal import short_name
from allocenv.problems.task.plan.violations import find_violations
from allocenv.problems.task.solvers.routing.model import Schedule
from allocenv.utils.errors import InputError, one_line
from allocenv.utils.spelling import did_you_mean


def replan(mission: FieldMission, now: Now, source: str, seconds: float, seed: int) -> tuple[Plan, str]:
    """Return a plan for the whole day, found within about `seconds`, and a line that says what has changed.

    Raises:
        InputError: the plan in force cannot be read, or the mission lacks an entity or a task that has begun.
        ValueError: an absent entity does not exist.
    """
    for name in now.absent:
        if name not in mission.entity_index:
            hint = did_you_mean(name, mission.entity_index)
            raise ValueError(f"--absent: expected an entity, got {one_line(name)!r}{hint}.")

    current = read_current_plan(now.current)
    still_absent = [name for name in current.absent if name in mission.entity_index and name not in now.absent]
    now = now._replace(absent=(*still_absent, *now.absent))
    planned_tasks = [activity for activity in current.activities if activity.has_work]

    progress = DayProgress(mission, current.activities, now)
    remaining = _remaining_mission(mission, progress, now)
    if remaining.tasks:
        schedule = solve_with_few_changes(remaining.problem, _commitments(remaining, planned_tasks, now), seconds, seed)
    else:
        schedule = Schedule.empty(0, len(mission.entities))

    rest_of_day = schedule_to_plan(_without_absent(remaining, now), schedule, source)
    fixed_returns = [*progress.returns, *_direct_returns(mission, progress, schedule, now)]
    plan = _join(progress, fixed_returns, rest_of_day)
    violations = find_violations(mission, progress.services, fixed_returns)
    plan = replace(plan, absent=tuple(now.absent), violations=tuple(violations))

    changes = _describe_changes(planned_tasks, plan)
    if still_absent:
        changes += f"; still absent, by `absent` in {now.current}: {', '.join(map(short_name, still_absent))}"
    return plan, changes


def _remaining_mission(mission: FieldMission, progress: DayProgress, now: Now) -> FieldMission:
    """Return the mission of the tasks that have not begun, for entities that start where they are next free."""
    problem = mission.problem
    tasks = np.flatnonzero(np.isinf(progress.task_end))
    new_index = {task: index for index, task in enumerate(tasks.tolist())}

    # Entities leave from their current place, but still return to their depot.
    origins = np.concatenate([tasks, progress.place])
    destinations = np.concatenate([tasks, problem.depots])

    absent = [mission.entity_index[name] for name in now.absent]
    shift = problem.shift.copy()
    shift[:, 0] = np.maximum(np.maximum(problem.shift_start, now.time), progress.free_at)
    shift[absent, 1] = np.minimum(problem.shift_end[absent], now.time)

    earliest = np.maximum(problem.earliest, now.time)
    precedences = []
    for first, second in problem.precedences:
        if first not in new_index:
            earliest[second] = max(earliest[second], progress.task_end[first])
        elif second in new_index:
            precedences.append((new_index[first], new_index[second]))

    remaining = replace(
        problem,
        shift=shift,
        task_xy=problem.task_xy[tasks],
        need=problem.need[tasks],
        duration=problem.duration[tasks],
        value=problem.value[tasks],
        earliest=earliest[tasks],
        latest=problem.latest[tasks],
        precedences=tuple(precedences),
        travel_times=problem.travel_times[np.ix_(origins, destinations)],
    )
    return replace(mission, problem=remaining, tasks=tuple(mission.tasks[task] for task in tasks))


def _commitments(remaining: FieldMission, planned_tasks: Sequence[Activity], now: Now) -> dict[int, Commitment]:
    """Return what the plan in force says about each remaining task that it serves."""
    present = remaining.entity_index.keys() - set(now.absent)
    commitments = {}
    for activity in planned_tasks:
        if activity.task in remaining.task_index:
            is_complete = activity.team.keys() <= present
            team = [remaining.entity_index[name] for name in activity.team] if is_complete else []
            commitments[remaining.task_index[activity.task]] = Commitment(team, activity.start)
    return commitments


def _without_absent(mission: FieldMission, now: Now) -> FieldMission:
    """Return the mission with absent entities whose shift never starts, so that no explanation counts on them."""
    shift = mission.problem.shift.copy()
    shift[[mission.entity_index[name] for name in now.absent], 0] = np.inf
    return replace(mission, problem=replace(mission.problem, shift=shift))


def _direct_returns(mission: FieldMission, progress: DayProgress, schedule: Schedule, now: Now) -> list[Journey]:
    """Return the journeys home of the entities that are at a task and get no further one."""
    problem = mission.problem
    if not problem.return_home:
        return []

    returns = []
    for name, entity in mission.entity_index.items():
        place = progress.place[entity]
        if place >= problem.n_tasks or schedule.routes[entity]:
            continue

        travel = float(problem.return_times[entity, place])
        if np.isinf(travel):
            expected = f"a way home for {name} from {mission.tasks[place]['id']}"
            raise InputError(mission.file.source, "travel_times", None, expected)
        leaves = max(float(progress.free_at[entity]), now.time)
        returns.append(Journey(name, leaves, leaves + travel))
    return returns


def _join(progress: DayProgress, fixed_returns: Sequence[Journey], rest_of_day: Plan) -> Plan:
    """Return the plan of the whole day."""
    services = [*progress.services, *rest_of_day.services]
    returns = [*fixed_returns, *rest_of_day.returns]

    journeys_to_tasks = [journey for service in services for journey in service.team]
    journeys = [*journeys_to_tasks, *returns, *progress.detours]
    end_times = [service.done for service in services] + [journey.arrives for journey in returns]

    return replace(
        rest_of_day,
        services=sort_services(services),
        returns=sort_returns(returns),
        detours=tuple(progress.detours),
        travel=sum(journey.duration for journey in journeys),
        makespan=max(end_times, default=0.0),
    )


def _describe_changes(planned_tasks: Sequence[Activity], plan: Plan) -> str:
    """Return a line that says how many of the planned tasks have moved, and which have another team or are left out."""
    services = {service.task: service for service in plan.services}
    left_out = []
    new_teams = []
    shifts = {}
    for activity in planned_tasks:
        service = services.get(activity.task)
        if service is None:
            left_out.append(short_name(activity.task))
            continue

        members = [journey.entity for journey in service.team]
        if set(members) != activity.team.keys():
            new_teams.append(f"{short_name(activity.task)} ({', '.join(map(short_name, members))})")

        shift = abs(activity.start - service.starts)
        if shift > NEGLIGIBLE_SHIFT:
            shifts[activity.task] = shift

    line = f"of {len(planned_tasks)} tasks planned before, {len(shifts)} start at another time"
    if shifts:
        most_shifted = max(shifts, key=lambda task: shifts[task])
        line += f" ({short_name(most_shifted)} by {shifts[most_shifted]:.0f}, the most)"
    if new_teams:
        line += f"; with another team: {', '.join(new_teams)}"
    if left_out:
        line += f"; left out: {', '.join(left_out)}"
    return line

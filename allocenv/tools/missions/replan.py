"""Replans the rest of a day: started work is kept, entities continue from where they are, and little else changes."""

from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from allocenv.problems.missions.readers.to_routing import RoutingMission
from allocenv.problems.missions.readers.values import MAX_NUMBER
from allocenv.problems.missions.routing.model import Schedule
from allocenv.tools.missions.alternative import describe_gain
from allocenv.tools.missions.current import Activity, ReplanRequest, read_current_plan
from allocenv.tools.missions.document import Journey, Plan, mission_time
from allocenv.tools.missions.minimal_change import NEGLIGIBLE_SHIFT, Commitment, solve_with_few_changes
from allocenv.tools.missions.planner import search_from_rules
from allocenv.tools.missions.progress import DayProgress
from allocenv.tools.missions.schedule import schedule_to_plan, sort_returns, sort_services
from allocenv.tools.missions.terminal import short_name
from allocenv.tools.missions.violations import find_violations
from allocenv.utils.display.spelling import did_you_mean
from allocenv.utils.errors import InputError, UserError, one_line
from allocenv.utils.notes import Note, Weight

ALTERNATIVE_FRACTION = 0.1  # of the time limit, for a search that may change all that has not started


def replan(
    mission: RoutingMission, request: ReplanRequest, source: str, seconds: float, seed: int
) -> tuple[Plan, tuple[Note, ...]]:
    """Return a plan for the whole day, found within about `seconds`, and notes for the user.

    The first note sums up the changes. A second one follows if the day is already over, or if more changes would give
    a far better plan.

    Raises:
        InputError: the current plan cannot be read, or the mission is missing an entity or task that has started.
        UserError: an absent entity does not exist.
    """
    for name in request.absent:
        if name not in mission.entity_index:
            hint = did_you_mean(name, mission.entity_index)
            raise UserError(f"--absent: expected an entity, got {one_line(name)!r}{hint}.")

    if mission.origin and request.time <= MAX_NUMBER:
        raise UserError(f"--now: expected a Unix timestamp, like the mission's times; got {request.time:g}.")

    current = read_current_plan(request.plan_path, mission.origin)
    still_absent = [name for name in current.absent if name in mission.entity_index and name not in request.absent]
    request = request._replace(time=request.time - mission.origin, absent=(*still_absent, *request.absent))
    planned_tasks = [activity for activity in current.activities if activity.has_work]

    progress = DayProgress(mission, current.activities, request)
    remaining = _remaining_mission(mission, progress, request)
    if remaining.tasks:
        commitments = _commitments(remaining, planned_tasks, request)
        schedule = solve_with_few_changes(remaining.problem, commitments, (1 - ALTERNATIVE_FRACTION) * seconds, seed)
        free_schedule = search_from_rules(remaining.problem, ALTERNATIVE_FRACTION * seconds, seed)
    else:
        schedule = free_schedule = Schedule.empty(0, len(mission.entities))

    def whole_day(schedule: Schedule) -> Plan:
        rest_of_day = schedule_to_plan(_without_absent(remaining, request), schedule, source)
        fixed_returns = [*progress.returns, *_direct_returns(mission, progress, schedule, request)]
        plan = _join(progress, fixed_returns, rest_of_day)
        violations = find_violations(mission, progress.services, fixed_returns)
        return replace(plan, absent=tuple(request.absent), violations=tuple(violations))

    plan = whole_day(schedule)
    summary = _describe_changes(planned_tasks, plan)
    if still_absent:
        summary += f"; still absent (see `absent` in {request.plan_path}): {', '.join(map(short_name, still_absent))}"
    changes = Note(summary, Weight.SETTING)

    if plan.services and plan.makespan is not None and plan.makespan <= request.time:
        end, now = (mission_time(mission, time) for time in (plan.makespan, request.time))
        text = f"the plan is finished at {end}, so nothing is left to plan at {now} (--now)."
        return plan, (changes, Note(text, Weight.CAUTION))

    try:
        alternative = whole_day(free_schedule)
    except InputError:  # it leaves an entity without a route home
        return plan, (changes,)

    gain = describe_gain(mission, plan, alternative, request.time)
    if not gain:
        return plan, (changes,)

    text = f"{gain} In that plan, {_describe_changes(planned_tasks, alternative)}."
    return plan, (changes, Note(text, Weight.SETTING))


def _remaining_mission(mission: RoutingMission, progress: DayProgress, request: ReplanRequest) -> RoutingMission:
    """Return the mission of the tasks not yet started. Each entity starts where it next becomes free."""
    problem = mission.problem
    tasks = np.flatnonzero(np.isinf(progress.task_end))
    new_index = {task: index for index, task in enumerate(tasks.tolist())}

    # Entities leave from their current place, but still return to their depot.
    origins = np.concatenate([tasks, progress.place])
    destinations = np.concatenate([tasks, problem.depots])

    absent = [mission.entity_index[name] for name in request.absent]
    shift = problem.shift.copy()
    shift[:, 0] = np.maximum(np.maximum(problem.shift_start, request.time), progress.free_at)
    shift[absent, 1] = np.minimum(problem.shift_end[absent], request.time)

    earliest_start = np.maximum(problem.earliest_start, request.time)
    precedences = []
    for first, second in problem.precedences:
        if first not in new_index:
            earliest_start[second] = max(earliest_start[second], progress.task_end[first])
        elif second in new_index:
            precedences.append((new_index[first], new_index[second]))

    remaining = replace(
        problem,
        shift=shift,
        task_xy=problem.task_xy[tasks],
        need=problem.need[tasks],
        duration=problem.duration[tasks],
        value=problem.value[tasks],
        earliest_start=earliest_start[tasks],
        latest_end=problem.latest_end[tasks],
        precedences=tuple(precedences),
        breaks=tuple(new_index[task] for task in problem.breaks if task in new_index),
        travel_times=problem.travel_times[np.ix_(origins, destinations)],
    )
    return replace(mission, problem=remaining, tasks=tuple(mission.tasks[task] for task in tasks))


def _commitments(
    remaining: RoutingMission, planned_tasks: Sequence[Activity], request: ReplanRequest
) -> dict[int, Commitment]:
    """Return the current plan's commitment for each remaining task that it serves."""
    present = remaining.entity_index.keys() - set(request.absent)
    commitments = {}
    for activity in planned_tasks:
        if activity.task in remaining.task_index:
            is_complete = activity.team.keys() <= present
            team = [remaining.entity_index[name] for name in activity.team] if is_complete else []
            commitments[remaining.task_index[activity.task]] = Commitment(team, activity.start)
    return commitments


def _without_absent(mission: RoutingMission, request: ReplanRequest) -> RoutingMission:
    """Return the mission with the absent entities' shifts never starting, so that no explanation relies on them."""
    shift = mission.problem.shift.copy()
    shift[[mission.entity_index[name] for name in request.absent], 0] = np.inf
    return replace(mission, problem=replace(mission.problem, shift=shift))


def _direct_returns(
    mission: RoutingMission, progress: DayProgress, schedule: Schedule, request: ReplanRequest
) -> list[Journey]:
    """Return the journeys home for entities that are at a task and have no further tasks."""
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
            expected = f"a route home for {name} from {mission.tasks[place]['id']}"
            raise InputError(mission.file.source, "travel_times", None, expected)
        leaves = max(float(progress.free_at[entity]), request.time)
        returns.append(Journey(name, leaves, leaves + travel))
    return returns


def _join(progress: DayProgress, fixed_returns: Sequence[Journey], rest_of_day: Plan) -> Plan:
    """Combine the started work and the new plan into a plan for the whole day."""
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
    """Summarise in one line which planned tasks have moved, changed team or been left out."""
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

    line = f"of {len(planned_tasks)} previously planned tasks, {len(shifts)} start at a different time"
    if shifts:
        most_shifted = max(shifts, key=lambda task: shifts[task])
        line += f" (largest shift: {short_name(most_shifted)}, by {shifts[most_shifted]:.0f})"
    if new_teams:
        line += f"; with a different team: {', '.join(new_teams)}"
    if left_out:
        line += f"; left out: {', '.join(left_out)}"
    return line

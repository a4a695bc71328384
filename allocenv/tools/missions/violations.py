"""Finds the constraints violated by work that has already started, which replanning cannot fix."""

from collections.abc import Iterator, Sequence
from functools import partial

from allocenv.problems.missions.readers.to_routing import RoutingMission
from allocenv.tools.missions.document import Journey, Service, mission_time

TOLERANCE = 1e-5  # larger than the slack with which replanning pins start times


def find_violations(mission: RoutingMission, services: Sequence[Service], returns: Sequence[Journey]) -> Iterator[str]:
    """Yield a sentence for each mission constraint that these tasks and journeys home violate."""
    problem = mission.problem
    as_text = partial(mission_time, mission)
    end_by_task = {service.task: service.done for service in services}

    for service in services:
        task = mission.task_index[service.task]
        team = [mission.entity_index[member.entity] for member in service.team]

        if service.starts < problem.earliest_start[task] - TOLERANCE:
            yield f"{service.task} starts at {as_text(service.starts)}, before {as_text(problem.earliest_start[task])}"
        if service.done > problem.latest_end[task] + TOLERANCE:
            yield f"{service.task} ends at {as_text(service.done)}, but must end by {as_text(problem.latest_end[task])}"
        if (problem.ability[team].sum(axis=0) < problem.need[task]).any():
            yield f"{service.task} has a team that does not meet its needs"
        for predecessor in mission.tasks[task]["after"] or ():
            if predecessor not in end_by_task or end_by_task[predecessor] > service.starts + TOLERANCE:
                yield f"{service.task} starts before {predecessor} has ended"

    for name, busy_until in sorted(_busy_until(services, returns).items()):
        shift_end = problem.shift_end[mission.entity_index[name]]
        if busy_until > shift_end + TOLERANCE:
            yield f"{name} is busy until {as_text(busy_until)}, but only available until {as_text(shift_end)}"


def _busy_until(services: Sequence[Service], returns: Sequence[Journey]) -> dict[str, float]:
    """Return the time at which each entity ends its last task or is home."""
    ends = [(journey.entity, journey.arrives) for journey in returns]
    for service in services:
        ends += [(member.entity, service.done) for member in service.team]

    busy_until: dict[str, float] = {}
    for name, end in ends:
        busy_until[name] = max(end, busy_until.get(name, end))
    return busy_until

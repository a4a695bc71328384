"""Rules of a mission that are broken by work that has begun, which no new plan can change."""

from collections.abc import Iterator, Sequence

from allocenv.problems.task.plan.document import Member, Service, time_text
from allocenv.problems.task.plan.mission import FieldMission

EPS = 1e-5  # above the slack with which a new plan holds earlier times


def find_violations(mission: FieldMission, services: Sequence[Service], returns: Sequence[Member]) -> Iterator[str]:
    """Yield a sentence for each rule of the mission that these tasks and journeys home break."""
    problem = mission.problem
    entities = {row["id"]: index for index, row in enumerate(mission.entities)}
    tasks = {row["id"]: index for index, row in enumerate(mission.file.tasks)}
    ends = {service.task: service.done for service in services}
    busy = [(way.entity, way.arrives) for way in returns]

    def shown(time: float) -> str:
        return time_text(time, mission.file.clock)

    for service in services:
        task = tasks[service.task]
        team = [entities[member.entity] for member in service.team]
        busy += [(member.entity, service.done) for member in service.team]

        if service.starts < problem.earliest[task] - EPS:
            yield f"{service.task} starts at {shown(service.starts)}, before {shown(problem.earliest[task])}"
        if service.done > problem.latest[task] + EPS:
            yield f"{service.task} ends at {shown(service.done)}, and has to end by {shown(problem.latest[task])}"
        if (problem.ability[team].sum(axis=0) < problem.need[task]).any():
            yield f"{service.task} has a team that does not meet its needs"
        for first in mission.file.tasks[task]["after"] or ():
            if first not in ends or ends[first] > service.starts + EPS:
                yield f"{service.task} starts before {first} has ended"

    for name, until in dict(sorted(busy)).items():  # the latest time of each entity
        shift_end = problem.shift[entities[name], 1]
        if until > shift_end + EPS:
            yield f"{name} is busy until {shown(until)}, but available until {shown(shift_end)} only"

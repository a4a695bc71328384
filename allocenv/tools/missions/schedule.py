"""Converts a schedule of the routing solver into a plan with names, journeys and reasons."""

from collections.abc import Iterable

import numpy as np

from allocenv.problems.missions.readers.to_routing import RoutingMission
from allocenv.problems.missions.routing.model import Schedule
from allocenv.tools.missions.document import Journey, Plan, Service
from allocenv.tools.missions.reasons import explain_unserved


def schedule_to_plan(mission: RoutingMission, schedule: Schedule, source: str) -> Plan:
    """Return the schedule as a plan in which entities leave as late as they can without delaying the work."""
    problem = mission.problem
    ends = schedule.start + problem.duration

    travel_to = np.zeros((problem.n_tasks, problem.n_entities))
    travel_home = np.zeros(problem.n_entities)
    returns = []
    for entity, route in enumerate(schedule.routes):
        *origins, last_place = problem.places_along(entity, route)
        travel_to[route, entity] = problem.travel_times[origins, route]

        if route and problem.return_home:
            travel_home[entity] = problem.time_home(entity, last_place)
            leaves = float(ends[route[-1]])
            returns.append(Journey(mission.entities[entity]["id"], leaves, leaves + float(travel_home[entity])))

    services = []
    for task in np.flatnonzero(np.isfinite(schedule.start)):
        start = float(schedule.start[task])
        members = np.flatnonzero(schedule.team[task])
        team = tuple(
            Journey(mission.entities[entity]["id"], leaves=start - float(travel_to[task, entity]), arrives=start)
            for entity in members
        )
        service = Service(
            task=mission.tasks[task]["id"],
            starts=start,
            done=float(ends[task]),
            value=float(problem.value[task]),
            cost=float(problem.cost[members].sum()),
            team=team,
        )
        services.append(service)

    return Plan(
        source=source,
        makespan=schedule.makespan,
        bound=None,
        found_by="search",
        services=sort_services(services),
        unserved=explain_unserved(mission, schedule),
        travel=float(travel_to.sum() + travel_home.sum()),
        returns=sort_returns(returns),
    )


def sort_services(services: Iterable[Service]) -> tuple[Service, ...]:
    """Return the services sorted by start time, then end time."""
    return tuple(sorted(services, key=lambda service: (service.starts, service.done)))


def sort_returns(returns: Iterable[Journey]) -> tuple[Journey, ...]:
    """Return the journeys home sorted by departure time."""
    return tuple(sorted(returns, key=lambda journey: journey.leaves))

"""Planning a whole day: the search for routes, from a rule's or an agent's schedule. `replan.py` plans its rest."""

from dataclasses import replace

import numpy as np

from allocenv.agents.acting.agent import Agent
from allocenv.core.solving import clock
from allocenv.problems.missions.readers.to_routing import RoutingMission
from allocenv.problems.missions.routing.bound import max_served_value
from allocenv.problems.missions.routing.model import Routing, Schedule
from allocenv.problems.missions.routing.planner import plan_routing
from allocenv.problems.missions.solvers.first_schedule import TIME_FRACTION, best_rule_schedule
from allocenv.tools.missions.agent_schedule import pretrained_schedule, schedule_with
from allocenv.tools.missions.document import Plan, mission_time
from allocenv.tools.missions.schedule import schedule_to_plan
from allocenv.utils.notes import Note, Weight

AGENT_FRACTION = 0.25  # of the search's time, for an agent's schedule
PRETRAINED_FRACTION = 0.6  # where the pretrained agent is used, the search adds little to its schedule


def plan_day(
    mission: RoutingMission, source: str, seconds: float, seed: int, agent: Agent | None = None
) -> tuple[Plan, tuple[Note, ...]]:
    """Return the best plan found in time and, with an agent, a note on the agent's own schedule."""
    start_time = clock.now()
    agent_seconds = (PRETRAINED_FRACTION if agent is None else AGENT_FRACTION) * seconds
    if agent is None:
        agent_schedule = pretrained_schedule(mission.problem, agent_seconds, seed)
    else:
        agent_schedule = schedule_with(agent, mission.problem, agent_seconds, seed)

    search_seconds = seconds - min(clock.now() - start_time, agent_seconds)
    schedule = search_from_rules(mission.problem, search_seconds, seed, agent_schedule)
    plan = schedule_to_plan(mission, schedule, source)
    plan = replace(plan, bound=max_served_value(mission.problem) if plan.unserved else plan.value)
    if agent is None or agent_schedule is None:
        return plan, ()

    if schedule.routes == agent_schedule.routes:
        plan = replace(plan, found_by=agent.name)
        text = f"{agent.name} made this plan; the search found no better one."
    else:
        text = f"The search replaced the plan of {agent.name}, {_describe_schedule(mission, agent_schedule)}."
    return plan, (Note(text, Weight.SETTING),)


def search_from_rules(routing: Routing, seconds: float, seed: int, other_start: Schedule | None = None) -> Schedule:
    """Return the result of a search from the best rule's schedule, or from the other one if that is no worse."""
    start_time = clock.now()
    rule_schedule = best_rule_schedule(routing, seconds)

    seconds_left = seconds - min(clock.now() - start_time, TIME_FRACTION * seconds)
    return plan_routing(routing, seconds_left, seed, starts=[other_start, rule_schedule])


def _describe_schedule(mission: RoutingMission, schedule: Schedule) -> str:
    problem = mission.problem
    is_served = np.isfinite(schedule.start)
    end = mission_time(mission, schedule.makespan)

    travel = 0.0
    for entity, route in enumerate(schedule.routes):
        if route:
            travel += problem.travel_times[[problem.depots[entity], *route[:-1]], route].sum()
            travel += problem.return_times[entity, route[-1]]

    served = f"{is_served.sum()} tasks (value {problem.value[is_served].sum():g})"
    return f"which served {served} by {end}, with a travel time of {travel:.2f}"

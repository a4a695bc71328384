"""Episodes of `missions` on random mission files, checked by the judge that knows only the file's words.

python -m tests.support.mission_episodes 1000 0      number of missions, seed
"""

import sys

import numpy as np

from allocenv.core.batch import Batch
from allocenv.heuristics import random_legal
from allocenv.problems.missions.instance import MissionInstance
from allocenv.problems.missions.instances.generators import MissionGenerator
from allocenv.problems.missions.problem import Missions
from allocenv.problems.missions.readers.mission import parse_mission
from allocenv.problems.missions.readers.to_routing import to_routing_mission
from allocenv.problems.missions.solvers.registry import linear
from tests.reference.mission_judge import Judge
from tests.support.random_missions import drawn_mission

MISSING_ROUTE_PROBABILITY = 0.1
TRAVEL_OBJECTIVE_PROBABILITY = 0.25


def random_file(rng, max_entities=40, max_tasks=100):
    """Return the content of a mission file with any mix of fields, missing routes included."""
    content = drawn_mission(rng, max_entities, max_tasks)
    if rng.random() < TRAVEL_OBJECTIVE_PROBABILITY:
        content["objective"] = "travel"

    for origin, times in enumerate(content.get("travel_times", ())):
        for destination in np.flatnonzero(rng.random(len(times)) < MISSING_ROUTE_PROBABILITY):
            if destination != origin:
                times[destination] = None
    return content


def parse_content(content):
    return to_routing_mission(parse_mission("mission.json", content))


def small_routing(rng):
    """Return a mission from a random file, or from one of the generators."""
    if rng.random() < 0.3:
        return MissionGenerator("mixed", entities=(1, 6), tasks=(1, 8)).sample(rng).routing
    return parse_content(random_file(rng, max_entities=6, max_tasks=8)).problem


def start(routing, padding=()):
    """Return a batch of one episode, with room for the `padding` missions too, which its row has held before."""
    instances = [MissionInstance(each) for each in (*padding, routing)]
    batch = Batch(Missions(source=tuple(instances)), 1)
    for instance in instances:
        batch.load([instance])
    return batch


def play(routing, policy):
    """Return the batch after one episode, which must end in a terminal state without an illegal action."""
    batch = Batch(Missions(source=(MissionInstance(routing),)), 1)
    batch.reset()

    while True:
        outcome = batch.step(policy(batch))
        assert not outcome.illegal[0]
        assert not outcome.truncated[0]
        if outcome.terminated[0]:
            return batch


def episode_faults(content, policy):
    """Play the mission, and return the rules that its plan breaks and the number of tasks served."""
    mission = parse_content(content)
    batch = play(mission.problem, policy)
    schedule = batch.problem.schedule(batch.state, 0)
    judge = Judge(content)

    teams = {task: [] for task in np.flatnonzero(np.isfinite(schedule.start)).tolist()}
    for entity, route in zip(mission.entities, schedule.routes, strict=True):
        place = entity["id"]
        for task in route:
            start = schedule.start[task]
            leaves = start - judge.travel_time(place, mission.tasks[task]["id"])
            teams[task].append({"entity": entity["id"], "leaves": leaves, "arrives": start})
            place = mission.tasks[task]["id"]

    ends = batch.state.schedule.task_end[0]
    served = [
        {"task": mission.tasks[task]["id"], "starts": schedule.start[task], "done": ends[task], "team": teams[task]}
        for task in batch.state.schedule.actions[0, : len(teams), 0].tolist()
    ]
    unserved = [{"task": record["id"]} for task, record in enumerate(mission.tasks) if task not in teams]
    return judge.faults({"tasks": served, "unserved": unserved, "returns": [], "detours": []}), len(served)


def check_episodes(n_missions, seed, **sizes):
    """Play a random episode and one of the linear policy on each mission. Return all faults, and the tasks served."""
    all_faults = []
    total_served = 0

    for number in range(n_missions):
        rng = np.random.default_rng([seed, number])
        content = random_file(rng, **sizes)
        for policy in (random_legal(rng), linear):
            faults, n_served = episode_faults(content, policy)
            all_faults += [f"mission {number}: {fault}" for fault in faults]
            total_served += n_served
    return all_faults, total_served


if __name__ == "__main__":
    faults, n_served = check_episodes(int(sys.argv[1]), int(sys.argv[2]))
    print(*faults[:20], f"{sys.argv[1]} missions, {n_served} tasks served, {len(faults)} faults", sep="\n")
    sys.exit(bool(faults))

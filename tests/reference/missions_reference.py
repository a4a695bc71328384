"""The `missions` environment in plain Python: routes are lists, teams are sets, and nothing is cached."""

import math
from itertools import pairwise
from statistics import mean
from typing import NamedTuple

TEAM_WEIGHTS = ((0.0, 0.0), (1.0, 1.0), (1e3, 0.0), (0.0, 1e6))  # of travel and price, for each proposed team
TOLERANCE = 1e-9


class Team(NamedTuple):
    members: frozenset
    start: float


def squash(value):
    return 4.0 if value == math.inf else value / (1 + abs(value) / 4)


class Twin:
    """One episode on a `Routing`."""

    def __init__(self, routing):
        self.routing = routing
        self.tasks = range(routing.n_tasks)
        self.entities = range(routing.n_entities)
        self.routes = [[] for _ in self.entities]
        self.ends = {}
        self.last_sizes = dict.fromkeys(self.tasks, 1)

        values = routing.value.tolist() if routing.value.any() else [1.0] * routing.n_tasks
        self.penalty = [0.01 + value / mean(values) for value in values]
        self.urgency = [0.1 + 0.9 * value / max(values) for value in values]

        to_task = [[time if time < math.inf else 0.0 for time in routing.travel_times[:, task]] for task in self.tasks]
        task_times = [routing.duration[task] + mean(to_task[task]) for task in self.tasks]
        self.likely_times = [routing.duration[task] + 0.6 * mean(to_task[task]) for task in self.tasks]
        plan_length = sum(task_times) / routing.n_entities
        round_trip = max(routing.duration[task] + 2 * mean(to_task[task]) for task in self.tasks)
        self.day = (max(*routing.earliest_start, *routing.shift_start) + plan_length + round_trip) or 1.0
        self.task_time = mean(task_times) or 1.0
        self.unit = self.task_time / 2
        self.price = plan_length * routing.cost / max(sum(values), routing.cost.max() * routing.n_tasks)

        self.travel_weight = {"finish": 0.5, "travel": 1e5, "makespan": 0.0}[routing.objective] / routing.n_entities
        self.time_weight = 1 / self.travel_weight if routing.objective == "travel" else 1.0
        limits = [self.latest_start(entity, task) for entity in self.entities for task in self.tasks]
        self.has_deadlines = any(math.isfinite(limit) for limit in limits)
        self._remember_sizes()

    # Times

    def place(self, entity):
        return self.routes[entity][-1] if self.routes[entity] else self.routing.n_tasks + entity

    def free_at(self, entity):
        return self.ends[self.place(entity)] if self.routes[entity] else self.routing.shift_start[entity]

    def leg(self, entity, task):
        return self.routing.travel_times[self.place(entity), task]

    def way_home(self, entity, task):
        return self.routing.travel_times[task, self.routing.n_tasks + entity] if self.routing.return_home else 0.0

    def predecessors(self, task):
        return [first for first, second in self.routing.precedences if second == task]

    def ready_at(self, entity, task):
        ends = [self.ends.get(first, math.inf) for first in self.predecessors(task)]
        return max(self.routing.earliest_start[task], self.free_at(entity) + self.leg(entity, task), *ends)

    def latest_start(self, entity, task):
        if self.way_home(entity, task) == math.inf:
            return -math.inf
        latest_end = min(self.routing.latest_end[task], self.routing.shift_end[entity] - self.way_home(entity, task))
        latest = latest_end - self.routing.duration[task]
        return latest + TOLERANCE * max(abs(latest), 1.0)

    # Teams

    def lacking_skills(self, members, task):
        supply = self.routing.ability[sorted(members)].sum(axis=0)
        return [skill for skill, need in enumerate(self.routing.need[task]) if supply[skill] < need]

    def start_of(self, members, task):
        """Return when these entities can start the task together, or inf if they cannot."""
        start = max(self.ready_at(entity, task) for entity in members)
        is_in_time = all(start <= self.latest_start(entity, task) for entity in members)
        return start if is_in_time and not self.lacking_skills(members, task) else math.inf

    def build_team(self, task, travel_weight, price_weight):
        def rank(entity):
            travel = travel_weight * self.leg(entity, task)
            return self.ready_at(entity, task) + travel + price_weight * self.price[entity]

        reachable = [entity for entity in self.entities if self.ready_at(entity, task) < math.inf]
        in_time = [entity for entity in reachable if self.ready_at(entity, task) <= self.latest_start(entity, task)]
        queue = sorted(in_time, key=rank)

        members = set()
        start = 0.0
        while lacking := self.lacking_skills(members, task):
            useful = [entity for entity in queue if self.routing.ability[entity, lacking].any()]
            if not useful:
                return None
            queue.remove(useful[0])
            start = max(start, self.ready_at(useful[0], task))
            members = {entity for entity in (*members, useful[0]) if start <= self.latest_start(entity, task)}

        for entity in sorted(members, reverse=True):
            if not self.lacking_skills(members - {entity}, task):
                members.remove(entity)
        return Team(frozenset(members), self.start_of(members, task))

    def teams(self, task):
        """Return the proposed teams for a task, with None for those that are masked."""
        teams = []
        for weights in TEAM_WEIGHTS:
            team = None if task in self.ends else self.build_team(task, *weights)
            teams.append(None if team in teams else team)
        return teams

    def team_cost(self, task, team):
        return team.start + sum(self.price[each] + self.travel_weight * self.leg(each, task) for each in team.members)

    def ready_teams(self):
        """Return the earliest team of each task that has one."""
        teams = {task: self.build_team(task, 0.0, 0.0) for task in self.open_tasks()}
        return {task: team for task, team in teams.items() if team}

    def open_tasks(self):
        return [task for task in self.tasks if task not in self.ends]

    def is_blocked(self, task):
        return any(first not in self.ends for first in self.predecessors(task))

    # Steps

    def step(self, task, team_index):
        """Apply a legal action, and return its reward."""
        forecast_before = self.forecast()
        team = self.teams(task)[team_index]
        self.ends[task] = team.start + self.routing.duration[task]
        for entity in team.members:
            self.routes[entity].append(task)
        self._remember_sizes()

        return (forecast_before - self.forecast()) / (4 * self.day if self.has_deadlines else self.task_time)

    def _remember_sizes(self):
        self.last_sizes |= {task: len(team.members) for task, team in self.ready_teams().items()}

    def running_costs(self):
        """Return the price and the weighted travel of all routes, without the journeys home."""
        total = 0.0
        for entity, route in enumerate(self.routes):
            for place, task in zip([self.routing.n_tasks + entity, *route], route, strict=False):
                total += self.price[entity] + self.travel_weight * self.routing.travel_times[place, task]
        return total

    def objective(self):
        ways_home = {entity: self.way_home(entity, route[-1]) for entity, route in enumerate(self.routes) if route}
        makespan = max((self.free_at(entity) + way for entity, way in ways_home.items()), default=0.0)

        levels = sorted(set(self.urgency))
        time = levels[0] * makespan + self.running_costs() + self.travel_weight * sum(ways_home.values())
        for lower, level in pairwise(levels):
            ends = [end for task, end in self.ends.items() if self.urgency[task] >= level]
            time += (level - lower) * max(ends, default=0.0)
        return self.time_weight * time + self.day * sum(self.penalty[task] for task in self.open_tasks())

    def expected_end(self):
        work_left = sum(self.last_sizes[task] * self.likely_times[task] for task in self.open_tasks())
        return (sum(map(self.free_at, self.entities)) + work_left) / len(self.entities)

    def forecast(self):
        ready = self.ready_teams()
        if not ready:
            return self.objective()
        lost = [task for task in self.open_tasks() if task not in ready and not self.is_blocked(task)]
        time = self.expected_end() + self.running_costs()
        return self.time_weight * time + self.day * sum(self.penalty[task] for task in lost)


class Observer:
    """The features of a twin's current state, in the order of their columns. At least one task must be ready."""

    def __init__(self, twin):
        self.twin = twin
        self.ready = twin.ready_teams()
        self.first_start = min(team.start for team in self.ready.values())

    def measure(self, task, team):
        """Return the team's waiting, travel, way home, tightness and value at risk, in time units."""
        twin = self.twin
        travel = sum(twin.leg(entity, task) for entity in team.members) / twin.unit
        waiting = sum(team.start - twin.free_at(entity) for entity in team.members) / twin.unit - travel
        way_home = max(twin.way_home(entity, task) for entity in team.members) / twin.unit
        slack = min(twin.latest_start(entity, task) - team.start for entity in team.members) / twin.unit
        tightness = 1 / (1 + slack / 4)
        team_time = len(team.members) * twin.routing.duration[task] / twin.unit + travel
        return waiting, travel, way_home, tightness, tightness * twin.penalty[task] / (0.1 + team_time)

    def team_features(self, task, team):
        twin = self.twin
        waiting, travel, way_home, tightness, at_risk = self.measure(task, team)
        size = len(team.members)
        end = team.start + twin.routing.duration[task]

        others = [entity for entity in twin.entities if entity not in team.members]
        gaps = {entity: abs(twin.free_at(entity) - end) / twin.unit for entity in others}
        legs = {entity: twin.leg(entity, task) / twin.unit for entity in others}
        needed_skills = twin.routing.need[task] > 0
        substitute_legs = [legs[entity] for entity in others if twin.routing.ability[entity, needed_skills].any()]
        origins = {twin.place(entity) for entity in team.members}

        return [
            squash((team.start - self.first_start) / twin.unit),
            *map(squash, (waiting / 3, travel / 3, waiting / size, travel / size, size / 3)),
            squash(size * twin.routing.duration[task] / twin.unit / 3),
            squash(way_home),
            squash(((end - twin.expected_end()) / twin.unit + way_home) / 4),
            tightness,
            squash(at_risk),
            squash(sum(twin.price[entity] for entity in team.members) / twin.unit),
            1 - twin.routing.need[task].sum() / twin.routing.ability[sorted(team.members)].sum(),
            squash(sum(max(0.0, 1 - gap) for gap in gaps.values()) / 3),
            squash(min(substitute_legs, default=math.inf)),
            squash(sum(max(0.0, 1 - 1.5 * leg) for leg in substitute_legs) / size),
            squash(sum(max(0.0, 1 - (legs[entity] + gaps[entity]) / 1.4) for entity in others) / 2),
            squash(len(origins) / 2),
            squash(sum(twin.place(entity) in origins for entity in others) / 3),
        ]

    def placement_features(self, task, team_index):
        twin = self.twin
        team = twin.teams(task)[team_index]
        earliest = self.ready[task]
        waiting, travel, *_ = self.measure(task, team)
        earliest_waiting, earliest_travel, *_ = self.measure(task, earliest)

        extras = ((team.start - earliest.start) / twin.unit, waiting - earliest_waiting, travel - earliest_travel)
        extra_cost = (twin.team_cost(task, team) - twin.team_cost(task, earliest)) / twin.unit
        kinds = [index == team_index for index in range(len(TEAM_WEIGHTS))]
        return [*self.team_features(task, team), *map(squash, extras), squash(extra_cost), *kinds]

    def waste(self, task):
        team = self.ready[task]
        waiting, travel, *_ = self.measure(task, team)
        return (waiting + travel) / len(team.members) + 0.3 * team.start / self.twin.unit

    def other_use_features(self, task):
        """Return the relative work of a ready task, and the regret of and the demand for its team's members."""
        durations = self.twin.routing.duration
        longest_work = max(durations[other] for other in self.ready)

        regrets = []
        demands = []
        for member in self.ready[task].members:
            uses = [other for other, team in self.ready.items() if member in team.members]
            other_waste = min((self.waste(other) for other in uses if other != task), default=math.inf)
            regrets.append(min(max(other_waste - self.waste(task), -2.0), 2.0))
            demands.append(len(uses) / len(self.ready))

        return [durations[task] / longest_work if longest_work else 0.0, mean(regrets), 3 * mean(demands)]

    def ready_task_features(self, task):
        twin = self.twin
        routing = twin.routing
        team = self.ready[task]

        demand = sum(routing.need[other] * (routing.duration[other] + twin.unit) for other in twin.open_tasks())
        loads = [work / supply if supply else 0.0 for work, supply in zip(demand, routing.ability.sum(0), strict=True)]
        busiest_load = max(load for load, need in zip(loads, routing.need[task], strict=True) if need)

        legs = {other: routing.travel_times[task, other] / twin.unit for other in self.ready if other != task}
        finite_legs = sorted(leg for leg in legs.values() if leg < math.inf)
        same_size = [leg for other, leg in legs.items() if len(self.ready[other].members) == len(team.members)]

        sizes = {other: len(self.ready[other].members) for other in legs}
        demand_nearby = sum(sizes[other] * max(0.0, 1 - legs[other]) for other in legs)
        n_spare = {other: len(team.members) - sizes[other] for other in legs}
        next_tasks = [legs[other] + abs(spare) * (0.15 if spare > 0 else 0.4) for other, spare in n_spare.items()]

        return [
            *self.team_features(task, team),
            True,
            False,
            squash(routing.duration[task] / twin.unit),
            squash(twin.penalty[task]),
            twin.urgency[task],
            squash(sum(first == task for first, _ in routing.precedences)),
            busiest_load / max(loads),
            *map(squash, [*finite_legs, math.inf, math.inf][:2]),
            squash(min(same_size, default=math.inf)),
            squash(mean(finite_legs or [0.0])),
            2 * len(twin.ends) / len(twin.tasks) - 1,
            *self.other_use_features(task),
            squash(demand_nearby / 5),
            squash(min(next_tasks, default=math.inf)),
        ]

    def fleet_features(self):
        free_in = [(self.twin.free_at(entity) - self.first_start) / self.twin.unit for entity in self.twin.entities]
        idle_fraction = sum(time <= 0 for time in free_in) / len(free_in)
        return [1.0, *map(squash, (-min(free_in), mean(free_in), max(free_in))), idle_fraction]

    def context(self):
        twin = self.twin
        n_entities = len(twin.entities)
        time_left = (twin.expected_end() - self.first_start) / twin.unit / 4
        return [
            len(twin.ends) / len(twin.tasks),
            *map(squash, (len(self.ready) / 10, len(self.ready) / n_entities, time_left, n_entities / 10)),
            float(twin.has_deadlines),
            min(twin.travel_weight * n_entities, 1.0),
        ]

    def priority(self, task, rule):
        """Return a priority rule's score of a ready task."""
        team = self.ready[task]
        _, _, way_home, _, at_risk = self.measure(task, team)

        bonus = rule.size_bonus * len(team.members) / 3 + rule.distance_bonus * way_home + rule.risk_bonus * at_risk
        return team.start / self.twin.unit - bonus

"""The `missions` environment in plain Python: routes are lists, teams are sets, and nothing is cached."""

import math
from itertools import pairwise
from statistics import mean
from typing import NamedTuple

TEAM_WEIGHTS = ((0.0, 0.0), (1.0, 1.0), (1e3, 0.0), (0.0, 1e6))  # of travel and price, for the default team
TOLERANCE = 1e-9


class Team(NamedTuple):
    members: frozenset
    start: float


class Twin:
    """One episode on a `Routing`."""

    def __init__(self, routing):
        self.routing = routing
        self.tasks = range(routing.n_tasks)
        self.entities = range(routing.n_entities)
        self.routes = [[] for _ in self.entities]
        self.ends = {}

        values = routing.value.tolist() if routing.value.any() else [1.0] * routing.n_tasks
        self.penalty = [0.01 + value / mean(values) for value in values]
        self.urgency = [0.1 + 0.9 * value / max(values) for value in values]

        to_task = [[time if time < math.inf else 0.0 for time in routing.travel_times[:, task]] for task in self.tasks]
        task_times = [routing.duration[task] + mean(to_task[task]) for task in self.tasks]
        self.likely_times = [routing.duration[task] + 0.5 * mean(to_task[task]) for task in self.tasks]
        plan_length = sum(task_times) / routing.n_entities
        round_trip = max(routing.duration[task] + 2 * mean(to_task[task]) for task in self.tasks)
        usable_starts = [start for start, end in routing.shift if start <= end]
        self.day = (max(0, *routing.earliest_start, *usable_starts) + plan_length + round_trip) or 1.0
        self.task_time = mean(task_times) or 1.0
        self.unit = self.task_time / 2
        self.mean_travel = mean(map(mean, to_task)) or self.unit
        self.price = plan_length * routing.cost / max(sum(values), routing.cost.max() * routing.n_tasks)

        self.travel_weight = {"finish": 0.5, "travel": 1e5, "makespan": 0.0}[routing.objective] / routing.n_entities
        self.time_weight = 1 / self.travel_weight if routing.objective == "travel" else 1.0

        distant = 2 * self._likely_length(task_times)
        horizon = min(max(routing.latest_end), max(routing.shift_end))
        has_chains = len(routing.precedences) >= routing.n_tasks / 2
        is_project = routing.objective == "makespan" or has_chains or not any(map(any, to_task))
        self.deadline = horizon if is_project and distant / 2 <= horizon else math.inf
        self.forecast_shifts = [
            (start, math.inf if end >= self.deadline else max(start, end)) for start, end in routing.shift
        ]
        self.last_start = [self._last_start(task, distant) for task in self.tasks]
        self.is_working_day = mean(map(math.isfinite, self.last_start)) > 0.5

        end_counts = not self.is_working_day and routing.objective != "travel"
        self.has_long_chains = end_counts and max(routing.tails) > 4 * mean(map(mean, to_task))

        if not end_counts:
            self.reward_unit = self.day
        elif n_at_risk := sum(map(self.is_at_risk, self.tasks)):
            self.reward_unit = self.day * max(n_at_risk / 3, 1)
        elif self.has_long_chains:
            self.reward_unit = distant / 8
        else:
            self.reward_unit = self.task_time / 5

    # Deadlines

    def is_at_risk(self, task):
        return self.last_start[task] < math.inf or any(map(self.is_at_risk, self.predecessors(task)))

    def _likely_length(self, task_times):
        routing = self.routing
        first = min(routing.shift_start)
        ends = [
            max(first, routing.earliest_start[task]) + self.tail(task) + 2 * (task_times[task] - routing.duration[task])
            for task in self.tasks
        ]
        on_duty = [(routing.shift_start <= time) & (time < routing.shift_end) for time in routing.shift_start]
        for ability, need in zip(routing.ability.T, routing.need.T, strict=True):
            ends.append(first + need @ task_times / max(1, *(ability[present].sum() for present in on_duty)))
        return max(ends)

    def _last_start(self, task, distant):
        routing = self.routing
        useful = [entity for entity in self.entities if self.routing.ability[entity] @ self.routing.need[task]]
        limits = {entity: self.latest_start(entity, task) for entity in useful}
        staying = [
            entity
            for entity in useful
            if limits[entity] + self.routing.duration[task] >= distant
            or (
                math.isfinite(limits[entity])
                and min(routing.latest_end[task], routing.shift_end[entity]) >= self.deadline
            )
        ]
        if not self.lacking_skills(staying, task):
            return math.inf
        return max(filter(math.isfinite, (limits[each] for each in useful if each not in staying)), default=math.inf)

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

    def tail(self, task):
        return self.routing.tails[task]  # which has a test of its own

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

    def can_start(self, entity, task, time):
        is_useful = self.routing.ability[entity] @ self.routing.need[task] > 0
        return is_useful and time < math.inf and time <= self.latest_start(entity, task)

    def team_size(self, task):
        need = self.routing.need[task]
        return math.ceil(need.sum() / self.routing.ability.clip(max=need).sum(axis=1).max())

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

    def default_team(self, task):
        teams = [team for weights in TEAM_WEIGHTS if (team := self.build_team(task, *weights))]
        latest_start = teams[0].start if self.is_working_day else math.inf
        return min((team for team in teams if team.start <= latest_start), key=lambda team: self.team_cost(task, team))

    def team_cost(self, task, team):
        return team.start + sum(self.price[each] + self.travel_weight * self.leg(each, task) for each in team.members)

    def ready_teams(self):
        """Return the earliest team of each task that has one."""
        teams = {task: self.build_team(task, 0.0, 0.0) for task in self.unserved_tasks()}
        return {task: team for task, team in teams.items() if team}

    def unserved_tasks(self):
        return [task for task in self.tasks if task not in self.ends]

    def is_blocked(self, task):
        return any(first not in self.ends for first in self.predecessors(task))

    # Steps

    def serve(self, task, team):
        self.ends[task] = team.start + self.routing.duration[task]
        for entity in team.members:
            self.routes[entity].append(task)

    def running_costs(self):
        """Return the price and the weighted travel of all routes, without the journeys home."""
        total = 0.0
        for entity, route in enumerate(self.routes):
            for place, task in zip([self.routing.n_tasks + entity, *route], route, strict=False):
                total += self.price[entity] + self.travel_weight * self.routing.travel_times[place, task]
        return total

    def ways_home(self):
        return {entity: self.way_home(entity, route[-1]) for entity, route in enumerate(self.routes) if route}

    def makespan(self):
        return max((self.free_at(entity) + way for entity, way in self.ways_home().items()), default=0.0)

    def weighted_end(self):
        levels = sorted(set(self.urgency))
        time = levels[0] * self.makespan()
        for lower, level in pairwise(levels):
            ends = [end for task, end in self.ends.items() if self.urgency[task] >= level]
            time += (level - lower) * max(ends, default=0.0)
        return time

    def objective(self):
        time = self.weighted_end() + self.running_costs() + self.travel_weight * sum(self.ways_home().values())
        return self.time_weight * time + self.day * sum(self.penalty[task] for task in self.unserved_tasks())

    def priority(self, task, team, rule):
        """Return a priority rule's score of a ready task with its earliest team."""
        way_home = max(self.way_home(entity, task) for entity in team.members) / self.unit
        slack = min(self.latest_start(entity, task) - team.start for entity in team.members) / self.unit
        team_time = sum(self.leg(entity, task) + self.routing.duration[task] for entity in team.members) / self.unit
        at_risk = self.penalty[task] / (0.1 + team_time) / (1 + slack / 4)

        bonus = rule.size_bonus * len(team.members) / 3 + rule.distance_bonus * way_home + rule.risk_bonus * at_risk
        return team.start / self.unit - bonus

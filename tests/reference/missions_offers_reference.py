"""The offers of `missions` and its forecast in plain Python. A crew is a tuple of entities."""

import math
from statistics import mean

import numpy as np

from allocenv.problems.missions.routing.model import topological_order
from tests.reference.missions_reference import Team


class Prospects:
    """The crews, the open tasks with their candidates, and the offers in a twin's present state."""

    def __init__(self, twin):
        self.twin = twin
        self.routing = twin.routing
        self.work = twin.routing.duration
        self.crews = self._find_crews()
        self.release = {}
        self.candidates = {}

        ends = dict(twin.ends)
        for task in topological_order(len(twin.tasks), twin.routing.precedences):
            earlier_ends = [ends.get(first, math.inf) for first in twin.predecessors(task)]
            self.release[task] = max([twin.routing.earliest_start[task], *earlier_ends])
            if task not in twin.ends and (teams := self._find_candidates(task)):
                self.candidates[task] = teams
                ends[task] = teams[0].start + twin.routing.duration[task]

        self.open = list(self.candidates)
        self.start = {task: teams[0].start for task, teams in self.candidates.items()}
        self.offers = self._make_offers()

    def ready_at(self, entity, task):
        return max(self.release[task], self.twin.free_at(entity) + self.twin.leg(entity, task))

    def able(self, task):
        """Return the entities that could take part in the task."""
        return [each for each in self.twin.entities if self.twin.can_start(each, task, self.ready_at(each, task))]

    def successors(self, task):
        return [second for first, second in self.twin.routing.precedences if first == task and second in self.open]

    def late_start(self, task):
        late_end = min(map(self.late_start, self.successors(task)), default=math.inf)
        return min(self.twin.last_start[task], late_end - self.twin.routing.duration[task])

    def idle_time(self, team):
        total = 0.0
        for entity in team.members:  # `sum` rounds differently since Python 3.12, which would break ties otherwise
            total += team.start - self.twin.free_at(entity)
        return total / len(team.members)

    def skills(self, task):
        return np.flatnonzero(self.routing.need[task])

    def shortest_way_home(self, task):
        return max(
            self.routing.return_times[self.routing.ability[:, skill] > 0, task].min() for skill in self.skills(task)
        )

    def time_after(self, task):
        chains = [self.work[later] + self.time_after(later) for later in self.successors(task)]
        return max([self.shortest_way_home(task), *chains])

    def earliest_return(self, task):
        return self.start[task] + self.work[task] + self.time_after(task)

    @property
    def first_start(self):
        return min(self.start.values())

    @property
    def earliest_makespan(self):
        return max(self.twin.makespan(), *map(self.earliest_return, self.open))

    def end_of_work(self, units, demand, not_before=0):
        """Return when the entities, weighted by their units, have been present for their time so far and the demand."""
        shifts = (
            np.tile([0, np.inf], (len(units), 1)) if self.twin.is_working_day else np.array(self.twin.forecast_shifts)
        )
        free_at = np.array([self.twin.free_at(entity) for entity in self.twin.entities])
        spent_until = np.maximum(free_at, np.clip(not_before, *shifts.T))

        low = max(shifts[units > 0].min(), not_before)
        high = max(min(shifts[units > 0].max(), 1e6), low)
        for _ in range(60):
            middle = (low + high) / 2
            is_enough = units @ (np.clip(middle, *shifts.T) - spent_until) >= demand
            low, high = (low, middle) if is_enough else (middle, high)
        return high

    def ends_by_skill(self, not_before):
        demand = sum(self.routing.need[task] * self.twin.likely_times[task] for task in self.open)
        return [
            self.end_of_work(units, demand[skill], not_before) if units.any() else not_before
            for skill, units in enumerate(self.routing.ability.T)
        ]

    def busy_times(self):
        """Return how long each skill needs for the open tasks, from the first start on."""
        return np.array(self.ends_by_skill(self.first_start)) - self.first_start

    def pending_cost(self, task):
        twin = self.twin
        if task in self.open:
            return twin.time_weight * twin.team_size(task) * twin.likely_times[task] / len(twin.entities)
        return 0.0 if task in twin.ends else twin.day * twin.penalty[task]

    def forecast(self):
        twin = self.twin
        if not self.open:
            return twin.objective()

        if twin.has_long_chains:
            end = self.first_start + math.hypot(max(self.busy_times()), self.earliest_makespan - self.first_start)
            lost = set(twin.unserved_tasks()) - set(self.open)
            return twin.time_weight * (end + twin.running_costs()) + sum(map(self.pending_cost, lost))

        time = mean(map(twin.free_at, twin.entities)) + twin.running_costs()
        return twin.time_weight * time + sum(map(self.pending_cost, twin.tasks))

    def _find_crews(self):
        twin = self.twin
        routing = twin.routing
        groups = {}
        for entity in twin.entities:
            ways = [
                (routing.travel_times[routing.depots[entity], task], twin.way_home(entity, task)) for task in twin.tasks
            ]
            traits = (*routing.ability[entity], routing.cost[entity], *routing.shift[entity], *ways)
            groups.setdefault((*traits, *twin.routes[entity][-1:]), []).append(entity)
        return sorted(map(tuple, groups.values()), key=lambda crew: -twin.free_at(crew[0]))

    def _find_candidates(self, task):
        able = self.able(task)
        queue = sorted((crew for crew in self.crews if crew[0] in able), key=lambda crew: self.ready_at(crew[0], task))

        teams = []
        for position, lead in enumerate(queue):
            start = self.ready_at(lead[0], task)
            present = [entity for crew in self.crews if crew in queue[: position + 1] for entity in crew]
            present = [entity for entity in present if self.twin.can_start(entity, task, start)]

            n_leading = math.inf
            for first_members in (lead, lead[:1]):
                members = self._recruit(task, dict.fromkeys([*first_members, *present]))
                if 0 < len(set(members) & set(lead)) < n_leading:
                    teams.append(Team(members, start))
                n_leading = len(set(members) & set(lead))
        return teams[:6]

    def _recruit(self, task, entities):
        twin = self.twin
        members = []
        for entity in entities:
            if twin.routing.ability[entity, twin.lacking_skills(members, task)].any():
                members.append(entity)

        for entity in members[::-1]:
            if not twin.lacking_skills(set(members) - {entity}, task):
                members.remove(entity)
        return [] if twin.lacking_skills(members, task) else members

    def _make_offers(self):
        twin = self.twin
        handicap = (5.0 if len(self.open) <= 16 else 0.2) * twin.unit
        entries = []
        ready = [task for task in self.open if not twin.is_blocked(task)]
        for task in ready:
            keys = [self.idle_time(team) + 0.8 * team.start for team in self.candidates[task]]
            for index, team in enumerate(self.candidates[task]):
                key = min(keys) if index == keys.index(min(keys)) else 2 * keys[index] - min(keys) + handicap
                entries.append((key, task, Team(frozenset(team.members), team.start)))

        length = min(max(len(twin.tasks) // 3, 20), 100) if twin.is_working_day else 20
        offers = {}
        for _, task, team in sorted(entries, key=lambda entry: (entry[0], -twin.tail(entry[1])))[:length]:
            teams = offers.setdefault(task, [twin.default_team(task)])
            if team not in teams and len(teams) < 6:
                teams.append(team)

        longest = sorted(ready, key=twin.tail, reverse=True)
        most_urgent = sorted((task for task in ready if self.late_start(task) < math.inf), key=self.late_start)
        for task in longest[:1] + most_urgent[:1]:
            offers.setdefault(task, [twin.default_team(task)])
        return offers


def take_step(twin, task, team):
    """Serve the task. Return the reward, and each task's part of it."""
    before = Prospects(twin)
    forecast_before = before.forecast()
    costs = [-before.pending_cost(each) for each in twin.tasks]
    time_price = twin.time_weight / len(twin.entities)
    travel_price = twin.time_weight * twin.travel_weight

    for entity in team.members:
        journey = time_price * (team.start - twin.free_at(entity)) + travel_price * twin.leg(entity, task)
        for end in [*twin.routes[entity][-1:], task]:
            costs[end] += (journey + twin.time_weight * twin.price[entity]) / 2
        costs[task] += time_price * twin.routing.duration[task]

    twin.serve(task, team)
    after = Prospects(twin)
    for entity, route in enumerate(twin.routes):
        if route and not after.open:
            costs[route[-1]] += (time_price + travel_price) * twin.way_home(entity, route[-1]) / 2

    parts = [-(costs[each] + after.pending_cost(each)) / twin.reward_unit for each in twin.tasks]
    return (forecast_before - after.forecast()) / twin.reward_unit, parts

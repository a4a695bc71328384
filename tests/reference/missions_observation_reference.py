"""The features and edges of `missions` in plain Python, computed entity by entity rather than by crew.

Features are in the order of their columns, and not squashed. Edges are weights by sender, not limited in number.
"""

import math
from statistics import fmean

import numpy as np

from tests.reference.missions_offers_reference import Prospects


def squash(features):
    return np.array(features, float) / (1 + np.abs(features) / 5)


class Observer(Prospects):
    """What an agent sees of a twin's present state. At least one task must be open."""

    def __init__(self, twin):
        super().__init__(twin)
        self.team_time = {task: twin.team_size(task) * twin.likely_times[task] for task in self.open}
        self.able_for = {task: self.able(task) for task in self.open}

        self.skill_ends = self.ends_by_skill(not_before=0)
        self.chain_unit = max(twin.unit, max(map(self.time_after, self.open)) / 4)
        self.now = self.end_of_work(np.ones(len(twin.entities)), 0)
        self.end = self.end_of_work(np.ones(len(twin.entities)), sum(self.team_time.values()))
        last_end = max(self.end, self.skill_end(self.routing.ability.sum(axis=0)))
        self.due = max(self.earliest_makespan, last_end + 0.6 * twin.mean_travel)

        self.time_left = np.array([self._time_left(entity) for entity in twin.entities])
        self.shares = {task: self._load_shares(task) for task in self.open}
        self.load = sum(self.shares.values())

    # Estimates

    def units(self, time):
        return min(max(time / self.twin.unit, -10), 10)

    def tightness(self, slack):
        return 3 / (1 + slack / self.twin.unit / 2)

    def per_time(self, value, task):
        return value / (0.1 + self.team_time[task] / self.twin.unit)

    def nearness(self, entity, task):
        return max(0, 1 - self.twin.leg(entity, task) / (0.8 * self.twin.mean_travel)) * (entity in self.able_for[task])

    def task_nearness(self, time):
        return max(0, 1 - time / (0.6 * self.twin.mean_travel))

    def in_step(self, entity, task, time):
        return max(0, 1 - self.units(self.twin.leg(entity, task) + abs(self.twin.free_at(entity) - time)) / 1.4)

    def way_home(self, task, team):
        return max(self.time_after(task), *(self.twin.way_home(each, task) for each in team.members))

    def skill_end(self, amounts):
        """Return the last expected end among the skills with a positive amount."""
        return max((self.skill_ends[skill] for skill in np.flatnonzero(amounts)), default=0)

    def spare(self, task):
        return (self.routing.ability[self.able_for[task]].sum(axis=0) - self.routing.need[task])[self.skills(task)]

    def slack(self, task):
        slack = max(self.twin.latest_start(each, task) - self.ready_at(each, task) for each in self.able_for[task])
        return min(slack, self.late_start(task) - self.start[task])

    def chain_value(self, task):
        later_values = [min(self.chain_value(later), len(self.twin.tasks)) for later in self.successors(task)]
        return self.twin.penalty[task] + sum(later_values)

    def neighbours(self, task):
        """Return the travel times to the nearest open tasks."""
        others = sorted((self.routing.travel_times[task, other], other) for other in self.open if other != task)
        return {other: travel for travel, other in others[:6]}

    def change_penalty(self, task, other):
        spare = self.routing.need[task] - self.routing.need[other]
        return np.maximum(0.15 * spare, -0.4 * spare).sum() * self.twin.team_size(task) / self.routing.need[task].sum()

    def best_next(self, task):
        legs = self.neighbours(task)
        return min([2, *(self.units(legs[other]) + self.change_penalty(task, other) for other in legs)])

    def uses(self, entity, without=None):
        """Return the least idle time of each task for which the entity's crew is offered, in order and padded."""
        first = next(crew[0] for crew in self.crews if entity in crew)
        idle_times = [
            min([3, *(self.units(self.idle_time(team)) for team in teams if first in team.members)])
            for task, teams in self.offers.items()
            if task != without
        ]
        return sorted([*idle_times, 3, 3])

    def work_shares(self, task):
        return self.shares[task] * self.time_left / (self.team_time[task] or math.inf)

    def _time_left(self, entity):
        twin = self.twin
        ends = [
            twin.latest_start(entity, task) + self.work[task] for task in self.open if entity in self.able_for[task]
        ]
        return min(max(ends) - twin.free_at(entity), twin.day) if ends and twin.is_working_day else 0.0

    def _load_shares(self, task):
        ability = self.routing.ability * np.isin(self.twin.entities, self.able_for[task])[:, None]
        room = 1e-3 * self.twin.unit + self.time_left @ ability
        shares = (ability > 0) * self.routing.need[task] * self.twin.likely_times[task] / room
        return shares.max(axis=1) * self.twin.is_working_day

    # Tasks, crews and the context

    def task_features(self, task):
        twin = self.twin
        units = self.units
        size = twin.team_size(task)
        able = self.able_for[task]
        legs = self.neighbours(task)
        distances = [self.routing.travel_times[task, other] for other in twin.unserved_tasks() if other != task]

        by_yield = sorted(self.open, key=lambda each: (self.team_time[each] / twin.penalty[each], each))
        prior_load = sum(self.shares[each] for each in by_yield[: by_yield.index(task) + 1])
        latest_end = min((self.start[later] + self.slack(later) for later in self.successors(task)), default=math.inf)

        return [
            units(self.work[task]),
            size / 2,
            size * units(self.work[task]) / 3,
            size == 1,
            twin.penalty[task],
            math.log(self.per_time(twin.penalty[task], task)),
            twin.urgency[task],
            twin.is_blocked(task),
            units(self.start[task] - self.now) / 2,
            2 * units(min(map(self.idle_time, self.candidates[task]))),
            self.time_after(task) / self.chain_unit,
            units(self.earliest_return(task) - self.end) / 2,
            2 * math.exp(units(self.earliest_return(task) - self.due)),
            units(self.skill_end(self.routing.need[task]) - self.end),
            2 * min([2, *map(units, legs.values())]),
            2 * min([2, *(units(legs[other]) for other in legs if not self.change_penalty(task, other))]),
            2 * self.best_next(task),
            2 * units(sum(filter(math.isfinite, distances)) / max(len(distances), 1)),
            sum(twin.team_size(other) * self.task_nearness(legs[other]) for other in legs) / 5,
            sum(self.nearness(entity, task) for entity in able) / size,
            (self.late_start(task) < math.inf) * self.tightness(self.slack(task)),
            (self.late_start(task) < math.inf) * units(self.start[task] + self.slack(task) - self.now) / 4,
            2 / (1 + min(self.spare(task))),
            2 * self.work_shares(task) @ prior_load,
            2 * self.load[able].mean(),
            2 * self.load[able].min(),
            self.chain_value(task) - twin.penalty[task],
            self.tightness(latest_end - self.start[task] - self.work[task]),
            sum(twin.team_size(later) * units(self.work[later]) for later in self.successors(task)) / 2,
        ]

    def task_edges(self, task):
        weights = {crew: self.nearness(crew[0], task) + self.work_shares(task)[list(crew)].sum() for crew in self.crews}
        neighbours = {other: self.task_nearness(leg) / 2 for other, leg in self.neighbours(task).items()}
        return {"neighbours": neighbours, "likely_crews": weights}

    def crew_features(self, crew):
        twin = self.twin
        entity = crew[0]
        free_at = twin.free_at(entity)
        way_home = twin.ways_home().get(entity, 0)
        tasks = [task for task in self.open if twin.is_working_day and entity in self.able_for[task]]
        others = set(twin.entities) - set(crew) if twin.routes[entity] else ()

        return [
            len(crew) / 2,
            self.units(free_at - self.now),
            self.units(self.time_left[entity]) / 4,
            twin.is_working_day * self.units(self.routing.shift_end[entity] - self.now) / 4,
            np.count_nonzero(self.routing.ability[entity]) - 1,
            self.units(self.skill_end(self.routing.ability[entity]) - self.end),
            2 * self.load[entity],
            *self.uses(entity)[:2],
            self.units(way_home),
            self.units(free_at + way_home - self.end) / 2,
            2 * sum(self.shares[task][entity] * self.per_time(twin.penalty[task], task) for task in tasks),
            sum(twin.penalty[task] / (1 + min(self.spare(task))) ** 2 for task in tasks) / 2,
            sum(self.in_step(other, twin.place(entity), free_at) for other in others) / 2,
        ]

    def crew_edges(self, crew):
        weights = {task: self.nearness(crew[0], task) / 2 + min(self.shares[task][crew[0]], 0.5) for task in self.open}
        return {"likely_tasks": weights}

    def context(self):
        twin = self.twin
        units = self.units
        n_open = min(len(self.open), 50)
        n_entities = len(twin.entities)
        n_rounds = sum(map(twin.team_size, self.open)) / n_entities

        return [
            n_open / 20,
            4 / (1 + n_open),
            min(n_entities, 20) / 10,
            2 * len(self.crews) / n_entities,
            units(self.end - self.now) / 3,
            3 * math.exp(units(self.now - self.end) / 2),
            max(units(twin.makespan() - self.end), -2),
            max(units(self.earliest_makespan - self.end), -2),
            2 * units(self.due - self.end - 0.6 * twin.mean_travel),
            units(twin.weighted_end() - self.now) / 2,
            units(min(self.start.values()) - self.now) / 2,
            2 * max(2 - n_rounds, 0),
            3 * max(1 - n_rounds, 0),
            fmean(twin.penalty[task] for task in self.open),
            twin.is_working_day * 2 * sum(self.team_time.values()) / (twin.unit + self.time_left.sum()),
            self.load.max(),
            units(self.time_left.mean()) / 4,
            units(sum(twin.ways_home().values()) / n_entities),
            units(fmean(abs(twin.free_at(entity) - self.now) for entity in twin.entities)),
            units(twin.mean_travel),
            twin.is_working_day,
            min(twin.travel_weight * n_entities, 1),
            twin.time_weight * twin.unit / twin.reward_unit,
            min(twin.urgency),
        ]

    # Offers

    def next_starts(self, task, team):
        arrivals = team.start + self.work[task] + self.routing.travel_times[task]
        return {other: max(arrivals[other], self.release[other]) for other in self.open if other != task}

    def removed_shares(self, task, team):
        shares = {}
        for other, start in self.next_starts(task, team).items() if self.twin.is_working_day else ():
            removed = [
                each for each in team.members & set(self.able_for[other]) if start > self.twin.latest_start(each, other)
            ]
            shares[other] = min(
                1, max(self.routing.ability[removed].sum(axis=0)[self.skills(other)] / (1 + self.spare(other)))
            )
        return shares

    def delays(self, task, team):
        """Return how much later each task can start; nothing in a working day."""
        delays = {} if self.twin.is_working_day else {task: team.start - self.start[task]}
        for other, members_arrive in () if self.twin.is_working_day else self.next_starts(task, team).items():
            times = {
                each: members_arrive if each in team.members else self.ready_at(each, other)
                for each in self.able_for[other]
            }
            starts = [max(time, self.start[other]) for time in times.values()]
            possible_starts = [start for start in starts if self._has_team(other, start, times)]
            delays[other] = min(possible_starts, default=math.inf) - self.start[other]
        return delays

    def _has_team(self, task, start, arrivals):
        present = [each for each in arrivals if arrivals[each] <= start <= self.twin.latest_start(each, task)]
        return not self.twin.lacking_skills(present, task)

    def lateness(self, task, team):
        """Return the lateness of the other tasks afterwards, and the increase in their pressure."""
        delays = self.delays(task, team)
        lateness = {}
        pressure = {}
        for other in set(delays) - {task}:
            before = max(self.earliest_return(other) - self.due, self.start[other] - self.late_start(other))
            lateness[other] = self.units(before + delays[other])
            pressure[other] = max(lateness[other] + 1, 0) ** 2 - max(self.units(before) + 1, 0) ** 2
        return lateness, pressure

    def offer_features(self, task, team):
        parts = (self._costs, self._entities, self._consequences, self._shares)
        return [feature for part in parts for feature in part(task, team)]

    def offer_edges(self, task, team):
        end = team.start + self.work[task]
        starts = self.next_starts(task, team)
        next_tasks = {}
        for other in self.neighbours(task):
            fraction = fmean(self.twin.can_start(each, other, starts[other]) for each in team.members)
            next_tasks[other] = fraction * self.task_nearness(starts[other] - end) / 2

        harm = {other: share / 2 for other, share in self.removed_shares(task, team).items()}
        harm |= {other: min(pressure, 1) for other, pressure in self.lateness(task, team)[1].items()}
        return {
            "own_task": {task: 1},
            "next_tasks": next_tasks,
            "harmed_tasks": harm,
            "members": {crew: fmean(each in crew for each in team.members) for crew in self.crews},
            "companions": {crew: self.in_step(crew[0], task, end) for crew in self.crews if set(crew) - team.members},
        }

    def _costs(self, task, team):
        twin = self.twin
        units = self.units
        size = len(team.members)
        end = team.start + self.work[task]
        travel = fmean(twin.leg(each, task) for each in team.members)
        idle_time = units(self.idle_time(team))
        way_home = self.way_home(task, team)
        latest_start = min(self.late_start(task), *(twin.latest_start(each, task) for each in team.members))

        return [
            units(team.start - min(self.start.values())),
            units(team.start - self.start[task]),
            units(end - self.now) / 2,
            size * (idle_time - units(travel)),
            size * units(travel),
            3 * (idle_time - units(travel)),
            3 * units(travel),
            3 * (idle_time - units(min(map(self.idle_time, self.candidates[task])))),
            (size - twin.team_size(task)) * units(self.work[task]),
            min(way_home / self.chain_unit, 10),
            units(end + way_home - self.end) / 2,
            3 * max(units(end + way_home - max(self.end, self.earliest_makespan)), 0),
            2 * math.exp(units(self.earliest_return(task) - self.due)),
            self.tightness(max(latest_start - team.start, 0)),
            2 * twin.penalty[task] / (0.1 + size * (units(self.work[task]) + idle_time)),
            50 * twin.time_weight * twin.price[list(team.members)].sum() / twin.reward_unit,
            30 * twin.time_weight * twin.travel_weight * size * travel / twin.reward_unit,
            size * self.best_next(task) / 2,
        ]

    def _entities(self, task, team):
        twin = self.twin
        units = self.units
        members = team.members
        others = set(twin.entities) - members
        end = team.start + self.work[task]
        left_behind = [len(set(crew) - members) for crew in self.crews if set(crew) & members]
        idle_times = {each: units(team.start - twin.free_at(each)) for each in members}

        return [
            len(left_behind) / 2,
            sum(left_behind) / 2,
            left_behind.count(1),
            2 * fmean(units(self.uses(each, without=task)[0] * twin.unit - self.idle_time(team)) for each in members),
            fmean(units(self._left_after(each, end)) for each in members) / 3,
            sum(self.load[each] * units(end - twin.free_at(each)) for each in members) / 2,
            2 * sum(self.load[each] * idle_times[each] for each in members),
            sum(units(self.skill_end(self.routing.ability[each]) - self.end) * idle_times[each] for each in members),
            2 * min([2, *(units(twin.leg(each, task)) for each in others if each in self.able_for[task])]),
            sum(self.nearness(each, task) for each in others) / len(members),
            sum(max(0, 1 - units(abs(twin.free_at(each) - end))) for each in others) / 3,
            sum(self.in_step(each, task, end) for each in others) / 2,
        ]

    def _consequences(self, task, team):
        twin = self.twin
        end = team.start + self.work[task]
        starts = self.next_starts(task, team)
        gaps = {
            each: [start - end for other, start in starts.items() if twin.can_start(each, other, start)]
            for each in team.members
        }
        shares = self.removed_shares(task, team)
        threats = [(self.chain_value(other), share) for other, share in shares.items()]
        for other, delay in self.delays(task, team).items():
            if self.late_start(other) < math.inf:
                threats.append((twin.penalty[other], min(delay / (self.late_start(other) - self.start[other]), 1)))
        lateness, pressure = self.lateness(task, team)
        own_lateness = self.units(end + self.way_home(task, team) - self.due)

        return [
            2 * fmean(self.units(min(gaps[each], default=self._left_after(each, end))) for each in team.members),
            2 * fmean(1 / (1 + len(gaps[each])) for each in team.members),
            sum(value for value, share in threats if share == 1),
            sum(value * share for value, share in threats) / 2,
            sum(self.per_time(self.chain_value(other), other) * shares[other] ** 2 for other in shares),
            0 if twin.is_working_day else 5 * max(0, own_lateness, *lateness.values()),
            sum(pressure.values()),
            sum(pressure[other] * twin.team_size(other) for other in pressure) / 3,
        ]

    def _shares(self, task, team):
        twin = self.twin
        ability = self.routing.ability
        need = self.routing.need
        busy_times = self.busy_times()

        def on_shift(time):
            return [each for each, (start, end) in enumerate(twin.forecast_shifts) if start <= time < end]

        weights = (busy_times / twin.unit) ** 4
        unit_share = weights / (1e-24 + weights.sum()) / ability[on_shift(self.first_start)].sum(axis=0).clip(min=1)
        idle_time = sum(
            unit_share @ ability[each] * (team.start - max(twin.free_at(each), self.first_start))
            for each in team.members
        )

        free = [each for each in on_shift(team.start) if each not in team.members and twin.free_at(each) <= team.start]
        rivals = [other for other in self.open if self.start[other] <= team.start and not twin.is_blocked(other)]
        fitting = [other for other in rivals if other != task and not twin.lacking_skills(free, other)]
        time_needed = max(*busy_times, self.earliest_makespan - self.first_start, 1e-6 * twin.unit)

        return [
            5 * unit_share @ need[task],
            5 * self.units(idle_time),
            5 * max(unit_share @ (ability[free].sum(axis=0) - need[fitting].sum(axis=0)), 0),
            5 * (self.work[task] + self.time_after(task)) / time_needed,
        ]

    def _left_after(self, entity, time):
        return max(self.twin.free_at(entity) + self.time_left[entity] - time, 0)

"""Task allocation with `action="member"`, on top of the plain twin of the model, with its rewards and features.

It is written from the docstrings and the descriptions of the features. Entities and task bins are given by their index.
"""

import math
from itertools import combinations

import numpy as np

from tests.reference.task_reference import NEVER, TOLERANCE, Twin

MARKUP = 1.1
MAX_ANCHORS = 32


def spread(amounts):
    """Return how unevenly the amounts are distributed: their standard deviation times their number."""
    return len(amounts) * np.std(amounts)


class MemberTwin(Twin):
    """One episode in which the agent starts a task or waits, and then adds members to its team."""

    def __init__(self, instance, params):
        self.opened_values = []
        super().__init__(instance, params)

        self.unit = instance.n_entities / np.maximum(instance.ability.sum(axis=0), 1) / instance.n_abilities
        self.time_unit = params.horizon / 10
        self.forming = None
        self.price_of_forming = None

    def refill(self):
        queue = list(self.queue)
        super().refill()
        self.opened_values += [job.value for job in queue[: len(queue) - len(self.queue)]]

    # Legal actions

    def open_bins(self):
        return [task_bin for task_bin, job in enumerate(self.slots) if job and job.finish_time == NEVER]

    def is_in_reach(self, entity, job):
        finish = self.now + self.travel_time(self.entities[entity], job) + job.work
        return finish <= self.model_params.horizon + TOLERANCE

    def candidates(self, task_bin):
        entities = range(len(self.entities))
        return [e for e in entities if self.is_legal(e, task_bin) and self.is_in_reach(e, self.slots[task_bin])]

    def covers(self, entities, job):
        return (sum(np.array(self.entities[entity].ability) for entity in entities) >= self.wanted(job)).all()

    def can_start(self, task_bin):
        if task_bin == self.forming:
            return True

        # Members of the forming team still count as free, because they were when the task was last reviewed.
        team = self.slots[self.forming].team if self.forming is not None else []
        members = [e for e, entity in enumerate(self.entities) if any(entity is member for member in team)]
        job = self.slots[task_bin]
        usable = self.candidates(task_bin) + [entity for entity in members if self.is_in_reach(entity, job)]
        return not self.is_over and self.covers(usable, job)

    def legal_actions(self):
        """Return the pairs of a task bin and an entity, in which None stands for waiting and for no entity."""
        if self.forming is not None:
            return [(self.forming, entity) for entity in self.candidates(self.forming)]
        return [(None, None), *((task_bin, None) for task_bin in self.open_bins() if self.can_start(task_bin))]

    def act(self, task_bin, entity):
        if task_bin is None:
            self.wait()
        elif entity is None:
            self.price_of_forming = self.fleet_price(task_bin)
            self.forming = task_bin
        else:
            self.commit(self.entities[entity], self.slots[task_bin])
            if self.slots[task_bin].finish_time < NEVER:
                self.forming = None

        while self.legal_actions() == [(None, None)] and not self.is_over:
            self.wait()

    # Estimates

    def wanted(self, job):
        return np.maximum(self.lacking(job), 0)

    def need(self, job):
        return np.array(self.lacking(job)) + sum(np.array(member.ability) for member in job.team)

    def value(self, job):
        return job.value * self.decay_factor(job)

    def team_cost(self, job):
        return sum(self.cost(member, job) for member in job.team)

    def team_travel(self, job):
        return max((self.travel_time(member, job) for member in job.team), default=0.0)

    def usefulness(self, entity, job):
        wanted = self.wanted(job)
        return sum(wanted * np.minimum(self.entities[entity].ability, wanted) * self.unit**2)

    def ranking(self, job):
        def use_per_cost(entity):
            return self.usefulness(entity, job) / (self.cost(self.entities[entity], job) + TOLERANCE)

        return sorted(range(len(self.entities)), key=use_per_cost, reverse=True)

    def shares(self, job, available):
        """Return the fraction of each available entity that the fractional knapsack takes."""
        missing = sum((self.wanted(job) * self.unit) ** 2)
        shares = {}
        for entity in self.ranking(job):
            use = self.usefulness(entity, job)
            if entity in available and use > 0 and missing > TOLERANCE:
                shares[entity] = min(missing / use, 1.0)
                missing -= shares[entity] * use
        return shares

    def cost_of(self, shares, job):
        return sum(share * self.cost(self.entities[entity], job) for entity, share in shares.items())

    def uncovered(self, shares, job):
        wanted = self.wanted(job)
        return wanted - sum(share * np.minimum(self.entities[e].ability, wanted) for e, share in shares.items())

    def fleet_price(self, task_bin):
        if task_bin == self.forming:
            return self.price_of_forming

        job = self.slots[task_bin]
        shares = self.shares(job, set(range(len(self.entities))) - {job.owner})
        return self.cost_of(shares, job) / sum(self.wanted(job) * self.unit) + TOLERANCE

    def next_finish(self):
        return min((job.finish_time for job in self.slots if job), default=NEVER)

    def returning_next(self):
        jobs = [job for job in self.slots if job and job.finish_time < self.next_finish() + TOLERANCE]
        members = [member for job in jobs for member in job.team]
        return [e for e, entity in enumerate(self.entities) if any(entity is member for member in members)]

    # The reward

    def potential(self, task_bounds, service_time):
        """Return the net value so far and to come, of which a reward is the change."""
        if self.is_over:
            return self.net_value

        params = self.model_params
        total = self.net_value
        bounds = list(task_bounds[len(self.opened_values) :])
        bin_time = 0.0

        for task_bin, job in enumerate(self.slots):
            finish = NEVER if job is None else job.finish_time
            if task_bin == self.forming:
                finish = self.now + self.team_travel(job) + job.work
                total -= MARKUP * self.price_of_forming * sum(self.wanted(job) * self.unit)

            if finish < NEVER:
                total += job.value * params.decay ** max(finish - job.opened_at - params.grace, 0) - self.team_cost(job)
            elif job is not None:
                bounds.append(task_bounds[self.opened_values.index(job.value)] * self.decay_factor(job))
            bin_time += params.horizon - (finish if finish < NEVER else self.now)

        time_per_task = min(bin_time / max(len(bounds), 1), params.horizon - self.now)
        return total + sum(bounds) * (1 - math.exp(-time_per_task / service_time))

    # Features

    def context_features(self):
        params = self.model_params
        time_left = (params.horizon - self.now) / self.time_unit
        open_sizes = [sum(self.need(self.slots[task_bin]) * self.unit) for task_bin in self.open_bins()]
        n_remaining = len(open_sizes) + len(self.queue)
        load = n_remaining * np.mean(open_sizes or [0]) / len(self.entities) / (time_left + 0.2)

        owners = {job.owner for job in self.slots if job}
        is_free = [not entity.is_committed and index not in owners for index, entity in enumerate(self.entities)]
        to_refill = (TOLERANCE - self.now) % params.refill_interval if params.refill_interval else 0.0
        return [
            time_left / 10,
            min(time_left, 2) - 1,
            np.clip(math.log2((n_remaining / len(self.slots) + 0.05) / (time_left + 0.2)), -4, 4) / 2,
            (np.clip(math.log2(load + 1e-3), -5, 3) + 1) / 2,
            min(len(self.queue) / len(self.slots), 12) / 6,
            np.mean(is_free),
            len(open_sizes) / len(self.slots),
            min((self.next_finish() - self.now) / self.time_unit, 2),
            2 * min(to_refill / self.time_unit, 1),
            self.forming is not None,
        ]

    def task_features(self, task_bin):
        """Return the features of an open task."""
        job = self.slots[task_bin]
        need = self.need(job) * self.unit
        value = self.value(job)
        grace_left = (job.opened_at + self.model_params.grace - self.now) / self.time_unit

        general = [
            False,
            task_bin == self.forming,
            not self.can_start(task_bin),
            np.clip(math.log2(value / np.mean(self.opened_values)), -3, 3) / 2,
            np.clip(math.log2(need.sum() / 6), -3, 3) / 2,
            0,
            np.clip(grace_left, -1, 1) if self.model_params.decay < 1 else 1,
            max(1 - self.fleet_price(task_bin) * need.sum() / value, -1),
            min(need.max() / need.mean() - 1, 2),
        ]

        wanted = self.wanted(job) * self.unit
        of_forming_team = [
            min(wanted.sum(), 4) / 2,
            min((wanted.max() - wanted).sum(), 4) / 2,
            wanted.sum() / need.sum(),
            min(self.team_travel(job) / self.time_unit, 4),
        ]
        return [
            *general,
            *(self.estimate_features(task_bin) if self.can_start(task_bin) else [0] * 7),
            *(of_forming_team if task_bin == self.forming else [0] * 4),
        ]

    def estimate_features(self, task_bin):
        job = self.slots[task_bin]
        free = self.candidates(task_bin)
        shares = self.shares(job, free)
        later_shares = self.shares(job, free + [e for e in self.returning_next() if self.is_in_reach(e, job)])

        size = sum(self.need(job) * self.unit)
        fleet_cost = self.fleet_price(task_bin) * size
        cost = self.team_cost(job) + self.cost_of(shares, job)
        travel = [self.travel_time(self.entities[entity], job) for entity in shares]
        mean_travel = np.average(travel, weights=list(shares.values())) if shares else 0.0
        return [
            np.clip(4 * (cost / fleet_cost - 1), -1, 4),
            np.clip(4 * (cost - fleet_cost) / np.mean(self.opened_values), -1, 4),
            max(1 - cost / self.value(job), -1),
            min(8 * sum(self.uncovered(shares, job).clip(0) * self.unit) / size, 3),
            min(mean_travel / self.time_unit, 4),
            min(max([*travel, self.team_travel(job)]) / self.time_unit, 4),
            np.clip(4 * (self.cost_of(shares, job) - self.cost_of(later_shares, job)) / fleet_cost, -1, 4),
        ]

    def completions(self):
        """Return the cost of each single entity, and of each pair with an anchor, that completes the forming team."""
        job = self.slots[self.forming]
        candidates = self.candidates(self.forming)
        wanted = self.wanted(job)
        scarcest = np.argmax(wanted * self.unit)

        ranked = [entity for entity in self.ranking(job) if entity in candidates]
        anchors = {*[e for e in ranked if 2 * self.entities[e].ability[scarcest] >= wanted[scarcest]][:MAX_ANCHORS]}
        groups = [*combinations(candidates, 1), *(pair for pair in combinations(candidates, 2) if anchors & {*pair})]
        return {group: self.cost_of(dict.fromkeys(group, 1), job) for group in groups if self.covers(group, job)}

    def member_features(self):
        """Return the features of each candidate for the forming team."""
        job = self.slots[self.forming]
        wanted = self.wanted(job) * self.unit
        uncovered = self.uncovered(self.shares(job, self.candidates(self.forming)), job) * self.unit
        mean_cost = np.mean([self.cost(entity, job) for entity in self.entities])
        price = self.price_of_forming / mean_cost
        completions = self.completions()

        features = {}
        for index in self.candidates(self.forming):
            entity = self.entities[index]
            cost = self.cost(entity, job) / mean_cost
            offered = entity.ability * self.unit
            given = np.minimum(offered, wanted)
            weighted = wanted @ given * wanted.sum() / (wanted @ wanted)
            travel = self.travel_time(entity, job)
            completion = min((total for group, total in completions.items() if index in group), default=math.inf)

            features[index] = [
                min(cost, 4) - 1,
                min(given.sum(), 4) - 1,
                *(3 * (min(size * price / cost, 2) - 1) for size in (given.sum(), weighted, offered.sum())),
                2 * min((offered - given).sum(), 2),
                np.clip(3 * (cost - price * given.sum()), -3, 4),
                self.covers([index], job),
                np.clip(2 * (spread(wanted - given) - spread(wanted)), -3, 3),
                np.clip(3 * uncovered @ given / cost, -3, 3),
                2 * min(travel / self.time_unit, 4),
                2 * np.clip((travel - self.team_travel(job)) / self.time_unit, 0, 4),
                completion < math.inf,
                min(4 * (completion - min(completions.values())) / mean_cost, 2) if completions else 0,
            ]
        return features

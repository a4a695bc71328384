"""Task allocation in plain Python, with objects and lists, written from the description of the rules.

An entity is free, committed to a task, or kept back by a task that it owns. Time passes only when the agent waits.
"""

import math
from dataclasses import dataclass, field

from allocenv.problems.task.params import CHEBYSHEV, EUCLIDEAN, MANHATTAN, NO_TRAVEL

NEVER = math.inf
TOLERANCE = 1e-9


@dataclass
class Entity:
    cost: float
    ability: list
    xy: list
    rate: float
    is_committed: bool = False


@dataclass
class Job:
    value: float
    need: list
    xy: list
    work: float
    arrival: float
    rate: float
    owner: int
    opened_at: float = NEVER
    team: list = field(default_factory=list)
    finish_time: float = NEVER  # known once its team is complete


def records(record_class, *columns):
    """Return one record for each row of the arrays."""
    rows = zip(*(column.tolist() for column in columns), strict=True)
    return [record_class(*row) for row in rows]


class Twin:
    """One instance under the given `Rules`."""

    def __init__(self, instance, params):
        self.model_params = params
        self.entities = records(Entity, instance.cost, instance.ability, instance.xy, instance.rate)
        task_columns = (
            instance.value,
            instance.need,
            instance.task_xy,
            instance.work,
            instance.arrival,
            instance.task_rate,
        )
        self.queue = records(Job, *task_columns, instance.owner)
        self.slots = [None] * instance.slots

        self.no_entity = len(self.entities)
        self.wait_placement = len(self.slots)

        self.now = 0.0
        self.net_value = 0.0
        self.is_over = False
        self.refill()

    # Travel, cost and decay

    def travel_time(self, entity, job):
        dx = abs(entity.xy[0] - job.xy[0])
        dy = abs(entity.xy[1] - job.xy[1])
        distances = {NO_TRAVEL: 0.0, MANHATTAN: dx + dy, CHEBYSHEV: max(dx, dy), EUCLIDEAN: math.hypot(dx, dy)}
        return distances[self.model_params.metric] / self.model_params.speed

    def cost(self, entity, job):
        return entity.cost + (entity.rate + job.rate) / 2 * math.dist(entity.xy, job.xy)

    def decay_factor(self, job):
        start = job.arrival if self.model_params.is_plain else job.opened_at
        return self.model_params.decay ** max(0.0, self.now - start - self.model_params.grace)

    def lacking(self, job):
        """Return how much of each ability the forming team still lacks."""
        factor = self.decay_factor(job) if self.model_params.decay_needs else 1.0
        needs = [math.ceil(need * factor - TOLERANCE) for need in job.need]
        return [need - sum(member.ability[index] for member in job.team) for index, need in enumerate(needs)]

    # Actions

    def is_legal(self, entity_index, placement):
        if placement == self.wait_placement:
            return entity_index == self.no_entity

        job = self.slots[placement]
        if job is None or job.finish_time < NEVER:
            return False
        if entity_index == self.no_entity:
            return bool(job.team)

        entity = self.entities[entity_index]
        owns_a_task = any(other.owner == entity_index for other in self.slots if other)
        helps = any(has > 0 and lacks > 0 for has, lacks in zip(entity.ability, self.lacking(job), strict=True))
        return helps and not entity.is_committed and not owns_a_task

    def step(self, entity_index, placement):
        """Apply a legal action, and return the net value that it has earned."""
        net_before = self.net_value

        if entity_index != self.no_entity:
            self.commit(self.entities[entity_index], self.slots[placement])
        elif placement != self.wait_placement:
            self.disband(self.slots[placement])
        elif not self.is_over:
            self.wait()

        return self.net_value - net_before

    def commit(self, entity, job):
        entity.is_committed = True
        job.team.append(entity)
        self.leave_if_complete(job)

    def disband(self, job):
        for member in job.team:
            member.is_committed = False
        job.team = []

    def leave_if_complete(self, job):
        if max(self.lacking(job)) <= 0:
            longest_travel = max((self.travel_time(member, job) for member in job.team), default=0.0)
            job.finish_time = self.now + longest_travel + job.work

    # Time

    def next_event(self):
        params = self.model_params
        events = [params.horizon, *(job.finish_time for job in self.slots if job)]
        if params.period:
            events.append((math.floor(self.now / params.period + TOLERANCE) + 1) * params.period)

        if None in self.slots and self.queue:
            opening = max(self.now, self.queue[0].arrival)
            if params.refill_interval:
                opening = math.ceil(opening / params.refill_interval - TOLERANCE) * params.refill_interval
                if opening <= self.now + TOLERANCE:
                    opening += params.refill_interval
            events.append(opening)

        return max(self.now, min(events))

    def wait(self):
        self.now = self.next_event()

        for task_bin, job in enumerate(self.slots):
            if job and job.finish_time <= self.now + TOLERANCE:
                self.finish(job)
                self.slots[task_bin] = None
            elif job and job.finish_time == NEVER:
                self.leave_if_complete(job)

        interval = self.model_params.refill_interval
        if not interval or abs(self.now / interval - round(self.now / interval)) < TOLERANCE:
            self.refill()

        is_all_done = not self.queue and not any(self.slots)
        self.is_over = is_all_done or self.now >= self.model_params.horizon - TOLERANCE

    def finish(self, job):
        self.net_value += job.value * self.decay_factor(job) - sum(self.cost(member, job) for member in job.team)

        if self.model_params.metric != NO_TRAVEL:
            for member in job.team:
                member.xy = job.xy
        self.disband(job)

    def refill(self):
        for task_bin, job in enumerate(self.slots):
            if job is None and self.queue and self.queue[0].arrival <= self.now + TOLERANCE:
                self.slots[task_bin] = self.queue.pop(0)
                self.slots[task_bin].opened_at = self.now

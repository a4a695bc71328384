"""One round of the heuristic `matching`, which tries all assignments instead of solving for the best."""

import itertools
import math


class Round:
    """A point in time of an instance. `fleet` holds when and where each entity is free.

    A plan is a list of (entity, task).
    """

    def __init__(self, instance, params, now, fleet):
        self.instance = instance
        self.params = params
        self.now = now
        self.fleet = fleet
        self.entities = range(len(fleet))
        self.forms_teams = all(sum(ability) <= 1 for ability in instance.ability)

    def finish(self, entity, task):
        free_at, place = self.fleet[entity]
        dx, dy = self.instance.task_xy[task] - place
        return max(free_at, self.now) + (abs(dx) + abs(dy)) / self.params.speed + self.instance.work[task]

    def value(self, entity, task):
        delay = self.finish(entity, task) - self.instance.arrival[task] - self.params.grace
        return self.instance.value[task] * self.params.decay ** max(delay, 0)

    def cost(self, entity, task):
        distance = math.dist(self.instance.task_xy[task], self.fleet[entity][1])
        return self.instance.cost[entity] + (self.instance.rate[entity] + self.instance.task_rate[task]) / 2 * distance

    def roles(self, task):
        """Return for each part of the task's need how many entities it takes, and the candidates, cheapest first."""
        ability, need = self.instance.ability, self.instance.need[task]
        in_time = [entity for entity in self.entities if self.finish(entity, task) <= self.params.horizon]
        in_time.sort(key=lambda entity: self.cost(entity, task))

        if not self.forms_teams:
            return [(1, [entity for entity in in_time if all(ability[entity] >= need)])]
        return [
            (count, [entity for entity in in_time if ability[entity, kind]]) for kind, count in enumerate(need) if count
        ]

    def rates(self, task):
        """Return the rate of each entity that may join the task's team."""
        roles = self.roles(task)
        size = sum(count for count, _ in roles)
        lowest_cost = sum(self.cost(entity, task) for count, candidates in roles for entity in candidates[:count])

        rates = {}
        for count, candidates in roles:
            for rank, entity in enumerate(candidates):
                extra_cost = 0 if rank < count else self.cost(entity, task) - self.cost(candidates[0], task)
                net_value = (self.value(entity, task) - lowest_cost) / size - extra_cost
                if net_value > 0:
                    rates[entity] = net_value / (self.finish(entity, task) - self.now)
        return rates

    def empty_seats(self, task, members):
        """Return how many more members each of the task's roles takes."""
        return [count - len(set(candidates) & set(members)) for count, candidates in self.roles(task)]

    def is_viable(self, task, members):
        net_value = min(self.value(entity, task) for entity in members) - sum(
            self.cost(entity, task) for entity in members
        )
        return net_value > 0 and not any(self.empty_seats(task, members))

    def best_teams(self, rates):
        """Return the members of each task in the assignment with the highest sum of rates. Teams may be incomplete."""
        options = [[None, *(task for task in rates if entity in rates[task])] for entity in self.entities]

        def total_rate(choices):
            return sum(rates[task][entity] for entity, task in enumerate(choices) if task is not None)

        for choices in sorted(itertools.product(*options), key=total_rate, reverse=True):
            teams = {
                task: [entity for entity in self.entities if choices[entity] == task] for task in {*choices} - {None}
            }
            if all(min(self.empty_seats(task, members)) >= 0 for task, members in teams.items()):
                return teams
        raise AssertionError("Sending no entity is always possible.")

    def departures(self, open_tasks):
        """Return the plan of the teams that leave now."""
        rates = {task: self.rates(task) for task in open_tasks}
        rates = {task: rates[task] for task in rates if max(self.empty_seats(task, rates[task])) <= 0}

        while True:
            teams = self.best_teams(rates)
            stalled = [task for task, members in teams.items() if not self.is_viable(task, members)]
            if not stalled:
                break
            del rates[min(stalled, key=lambda task: max(rates[task].values()))]

        leaving = [
            task for task, members in teams.items() if all(self.fleet[entity][0] <= self.now for entity in members)
        ]
        return sorted((entity, task) for task in leaving for entity in teams[task])

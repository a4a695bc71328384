"""The published steps of RBF, Material and Electric (arXiv 2407.00496) in plain Python, with all their quirks.

A step takes each entity's task bin, or -1. A task's row is its value, followed by its needs.
"""

import math
from typing import NamedTuple

N_SLOTS = 5
ROW_LENGTH = 4
REFILL_INTERVAL = 5
DECAY_AGE = -10  # ages count down
RBF_START = (3, 3)
RBF_DECAY = 0.99
ELECTRIC_DECAY = 0.9
ELECTRIC_BREAKING_SLOT = 2  # the published loop breaks at this bin if it is empty


class Step(NamedTuple):
    reward: float
    value: float
    done: bool


def sign(number):
    return (number > 0) - (number < 0)


class GridTwin:
    """RBF or Material. An entity's row is its cost, followed by its abilities."""

    def __init__(self, preset, is_material=False):
        self.is_material = is_material
        self.horizon = preset["horizon"]
        self.entities = [row[:ROW_LENGTH] for row in preset["agents"]]
        self.positions = [list(row[ROW_LENGTH:] if is_material else RBF_START) for row in preset["agents"]]

        cells = [row[ROW_LENGTH:] for row in preset["tasks"]] if is_material else preset["task_cells"]
        self.queue = [(list(row[:ROW_LENGTH]), list(cell)) for row, cell in zip(preset["tasks"], cells, strict=True)]
        self.tasks = [None] * N_SLOTS
        self.cells = [None] * N_SLOTS
        for task_bin in range(N_SLOTS):
            self.open_task(task_bin)

        self.ages = [-1] * N_SLOTS
        self.time = 0

    def open_task(self, task_bin):
        self.tasks[task_bin], self.cells[task_bin] = self.queue.pop(0)

    def is_empty(self, task_bin):
        return sum(self.tasks[task_bin]) == 0

    def walk_or_work(self, entity, task_bin):
        """Move the entity one cell towards the bin's task. Return whether it was there already, and so works."""
        cell = self.cells[task_bin]
        if all(coordinate <= 0 for coordinate in cell):
            return False
        if cell == self.positions[entity]:
            return True

        x, y = self.positions[entity]
        dx = sign(cell[0] - x)
        dy = sign(cell[1] - y)
        if dy != 0 and not self.is_material:
            dx = 0
        self.positions[entity] = [x + dx, y + dy]
        return False

    def team_rows(self, workers):
        """Return the summed rows of the workers on each bin's cell. In RBF, they work for all tasks on that cell."""
        totals = [[0.0] * ROW_LENGTH for _ in range(N_SLOTS)]
        for entity in workers:
            slots_here = [task_bin for task_bin in range(N_SLOTS) if self.cells[task_bin] == self.positions[entity]]
            for task_bin in slots_here[:1] if self.is_material else slots_here:
                totals[task_bin] = [
                    total + own for total, own in zip(totals[task_bin], self.entities[entity], strict=True)
                ]
        return totals

    def step(self, targets):
        self.time += 1
        workers = [
            entity for entity, task_bin in enumerate(targets) if task_bin >= 0 and self.walk_or_work(entity, task_bin)
        ]

        reward = 0.0
        total_value = 0.0
        for task_bin, (cost, *abilities) in enumerate(self.team_rows(workers)):
            value, *needs = self.tasks[task_bin]
            is_covered = all(ability >= need for ability, need in zip(abilities, needs, strict=True))
            if is_covered and not self.is_empty(task_bin):
                reward += value - cost
                total_value += value
                self.tasks[task_bin] = [0.0] * ROW_LENGTH
                self.cells[task_bin] = (
                    [0, 0] if self.is_material else [-coordinate for coordinate in self.cells[task_bin]]
                )
                self.ages[task_bin] = 1

        for task_bin in range(N_SLOTS):
            if self.ages[task_bin] <= DECAY_AGE and not self.is_material:
                self.tasks[task_bin] = [amount * RBF_DECAY for amount in self.tasks[task_bin]]
            self.ages[task_bin] -= 1

        is_all_done = not self.queue and all(map(self.is_empty, range(N_SLOTS)))
        if self.time % REFILL_INTERVAL == 0:
            for task_bin in range(N_SLOTS):
                if self.is_empty(task_bin) and self.queue:
                    self.open_task(task_bin)

        return Step(reward, total_value, is_all_done or self.time >= self.horizon)


class ElectricTwin:
    """Areas that lend each other power. The rows of areas and of tasks are value, power, x and y."""

    def __init__(self, preset):
        self.horizon = preset["horizon"]
        self.areas = preset["areas"]
        self.rates = preset["convey_cost"]
        self.is_idle = [True] * len(self.areas)

        self.queue = list(preset["request_order"])
        self.tasks = [self.next_request() for _ in range(N_SLOTS)]
        self.ages = [-1] * N_SLOTS
        self.time = 0

    def next_request(self):
        area = self.queue.pop(0)
        self.is_idle[area] = False
        return [2 * number for number in self.areas[area]]  # doubles the position too

    def is_empty(self, task_bin):
        return sum(self.tasks[task_bin]) == 0

    def cost(self, area, task_bin):
        distance = math.dist(self.areas[area][2:], self.tasks[task_bin][2:])
        return (self.rates[area] + self.rates[task_bin]) / 2 * distance  # takes the bin's number for an area's

    def most_similar_area(self, task_bin):
        """Return the first of the areas that share the most coordinates with the bin's task."""
        _, _, task_x, task_y = self.tasks[task_bin]
        n_shared = [(x == task_x) + (y == task_y) for _, _, x, y in self.areas]
        return n_shared.index(max(n_shared))

    def step(self, targets):
        self.time += 1

        reward = 0.0
        total_value = 0.0
        for task_bin in range(N_SLOTS):
            value, need, *_ = self.tasks[task_bin]
            team = [area for area, target in enumerate(targets) if target == task_bin]
            if not self.is_empty(task_bin) and sum(self.areas[area][1] for area in team) >= need:
                reward += value - sum(self.cost(area, task_bin) for area in team)
                total_value += value
                self.is_idle[self.most_similar_area(task_bin)] = True
                self.tasks[task_bin] = [0.0] * ROW_LENGTH
                self.ages[task_bin] = 1

        for task_bin in range(N_SLOTS):
            if self.ages[task_bin] <= DECAY_AGE:
                self.tasks[task_bin] = [number * ELECTRIC_DECAY for number in self.tasks[task_bin]]
            self.ages[task_bin] -= 1

        is_all_done = not self.queue and all(map(self.is_empty, range(N_SLOTS)))
        if self.time % REFILL_INTERVAL == 0:
            for task_bin in filter(self.is_empty, range(N_SLOTS)):
                if task_bin == ELECTRIC_BREAKING_SLOT:
                    break
                if self.queue:
                    self.tasks[task_bin] = self.next_request()

        return Step(reward, total_value, is_all_done or self.time >= self.horizon)

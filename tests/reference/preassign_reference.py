"""The two stages of the agent `preassign` for one round, with lists and the torch network instead of kernels."""

import math
from dataclasses import dataclass, field

import numpy as np
import torch

TINY = 1e-3
TOLERANCE = 1e-5
NO_TASK = -1


@dataclass
class Team:
    """A task's team while it is being drawn."""

    lacking: np.ndarray
    members: list = field(default_factory=list)
    arrival: float = 0.0


class Round:
    """One row of `Dispatches`. `log_probs` and `entropies` collect the choices that are made on it."""

    def __init__(self, rounds, row):
        self.entities = rounds.entities[row].astype(float)
        self.tasks = rounds.tasks[row].astype(float)
        self.abilities = self.entities[:, 1:-2]
        self.cost = rounds.cost[row]
        self.travel = rounds.travel[row]
        self.fits = rounds.fits[row]
        self.time_left = rounds.time_left[row]
        self.log_probs = []
        self.entropies = []

    def empty_team(self, task):
        return Team(self.tasks[task, 1:-2].copy())

    def query_inputs(self, task, team, candidates):
        value, *_, x, y = self.tasks[task]
        total_lacking = team.lacking.sum() + TINY
        return [
            *(value, *team.lacking, x, y),
            math.log(total_lacking / len(team.lacking)) + 1,
            math.log(self.abilities[candidates].sum() / total_lacking + TINY) - 1.5,
            min(30 * team.arrival, 4) - 1,
            3 * self.time_left[task] - 1.5,
        ]

    def key_inputs(self, entity, task, team):
        lacking = team.lacking
        useful = np.minimum(self.abilities[entity], lacking)
        rest = (lacking - useful).max()
        cost = self.cost[entity, task] + TINY
        travel = self.travel[entity, task]
        return [
            *self.entities[entity],
            3 * math.log(useful.mean() / cost) - 1.5,
            3 * math.log((useful * lacking / lacking.max()).mean() / cost) - 1,
            3 * useful.sum() / lacking.sum() - 1,
            3 * useful.sum() / self.abilities[entity].sum() - 2,
            float(rest < TOLERANCE),
            3 * rest / lacking.max() - 2,
            2 / (1 + 12 * rest),
            min(30 * travel, 4) - 1,
            min(30 * max(travel - team.arrival, 0), 4),
        ]

    def choose(self, attention, keys, queries, uniform):
        """Return the index of an option, each with its own key and query. A negative `uniform` takes the best."""
        keys, queries = (torch.tensor(np.array(inputs), dtype=torch.float32) for inputs in (keys, queries))
        with torch.no_grad():
            distribution = torch.distributions.Categorical(logits=attention(keys, queries, torch.arange(len(keys))))

        probs = distribution.probs.numpy()
        index = probs.argmax() if uniform < 0 else np.searchsorted(probs.cumsum(), uniform, side="right")
        self.log_probs.append(float(distribution.logits[index]))
        self.entropies.append(float(distribution.entropy()))
        return index

    def assign_candidates(self, attention, uniforms):
        """Return the task for which each entity is a candidate."""
        candidate_for = []
        for entity, uniform in enumerate(uniforms):
            tasks = np.flatnonzero(self.fits[entity])
            keys = [self.key_inputs(entity, task, self.empty_team(task)) for task in tasks]
            queries = [self.query_inputs(task, self.empty_team(task), self.fits[:, task]) for task in tasks]
            candidate_for.append(tasks[self.choose(attention, keys, queries, uniform)] if len(tasks) else NO_TASK)
        return candidate_for

    def select_teams(self, attention, candidate_for, uniforms):
        """Return the team of each task that its candidates can cover."""
        uniforms = iter(uniforms)
        teams = {}
        for task in sorted(set(candidate_for) - {NO_TASK}):
            candidates = [entity for entity, its_task in enumerate(candidate_for) if its_task == task]
            team = self.empty_team(task)
            if (self.abilities[candidates].sum(axis=0) < team.lacking - TOLERANCE).any():
                continue

            while team.lacking.any():
                outside = [entity for entity in candidates if entity not in team.members]
                useful = [entity for entity in outside if self.abilities[entity] @ team.lacking > 0]
                keys = [self.key_inputs(entity, task, team) for entity in useful]
                queries = [self.query_inputs(task, team, candidates)] * len(useful)
                member = useful[self.choose(attention, keys, queries, next(uniforms))]

                team.members.append(member)
                team.arrival = max(team.arrival, self.travel[member, task])
                team.lacking -= self.abilities[member]
                team.lacking[team.lacking < TOLERANCE] = 0.0
            teams[task] = self.without_spare_members(task, team)
        return teams

    def without_spare_members(self, task, team):
        members = sorted(team.members)
        for member in sorted(members, key=lambda entity: -self.cost[entity, task]):
            others = [entity for entity in members if entity != member]
            if (self.abilities[others].sum(axis=0) > self.tasks[task, 1:-2] - TOLERANCE).all():
                members = others
        return Team(team.lacking, members, self.travel[members, task].max())

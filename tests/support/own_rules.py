"""Subclasses with rules of their own, as a user writes them."""

from dataclasses import dataclass
from pathlib import Path

import numpy as np

import allocenv

VM, STORAGE, TASK, BUDGET = (allocenv.PROBLEMS[name] for name in ("vm", "storage", "task", "budget"))

SMALL = {
    "vm": {"n_pms": 6, "max_moves": 4},
    "storage": {"max_requests": 400, "episode": 60, "min_episode": 60, "warm": 40},
    "task": {"n_entities": 30, "n_tasks": 12},
    "budget": {"prompts": 24, "offered": 8, "passes": 0.5},
}


def watts(s):
    return (s.n_vms > 0) * (86 + 49 * (s.used_cores / s.cores) ** 0.7)


class Zones(VM):
    def own_data(self, s, rng):
        return {"zone": rng.integers(2, size=len(s.cores))}

    def forbidden(self, s):
        return s.zone[s.home_of, None] != s.zone

    def own_metrics(self, s):
        return {"strays": (s.zone[s.home_of] != s.zone[s.machine_of]).sum()}


class Marked(VM):
    def own_data(self, s, rng):
        return {"is_marked": np.isin(s.vm_names, Path("marks.txt").read_text().split())}

    def own_metrics(self, s):
        return {"marked": s.is_marked.sum()}


class Energy(VM):
    minimises = "power (W)"

    def own_objective(self, s):
        return watts(s)


class ZonedEnergy(Zones, Energy):
    pass


# Random constraints. Each forbids a share of the pairs, which depends on the instance, the seed and the state. Its
# metric `broken` counts the forbidden pairs that were taken, without relying on the library's masks.


@dataclass(frozen=True)
class RandomVM(VM):
    seed: int = 0
    share: float = 0.5

    def own_data(self, s, rng):
        rng = np.random.default_rng([self.seed, rng.integers(2**32)])
        return {"barred": rng.random((len(s.vm_cores), len(s.cores))) < self.share}

    def forbidden(self, s):
        return s.barred | ((np.arange(len(s.cores)) + s.moves + self.seed) % 5 == 0)

    def own_metrics(self, s):
        vms = np.flatnonzero(s.machine_of != s.home_of)
        return {"broken": s.barred[vms, s.machine_of[vms]].sum(), "taken": len(vms)}


@dataclass(frozen=True)
class RandomTask(TASK):
    seed: int = 0
    share: float = 0.3

    def own_data(self, s, rng):
        rng = np.random.default_rng([self.seed, rng.integers(2**32)])
        return {"barred": rng.random((len(s.entity_cost), s.n_tasks)) < self.share}

    def forbidden(self, s):
        return s.barred[:, s.task_number]

    def own_metrics(self, s):
        entities = np.flatnonzero(s.task_of >= 0)
        return {"broken": s.barred[entities, s.task_number[s.task_of[entities]]].sum(), "taken": len(entities)}


@dataclass(frozen=True)
class RandomBudget(BUDGET):
    seed: int = 0
    share: float = 0.5

    def own_data(self, s, rng):
        rng = np.random.default_rng([self.seed, rng.integers(2**32)])
        return {"barred": rng.random(len(s.source_of)) < self.share}

    def forbidden(self, s):
        return s.barred[s.offered, None] | ((s.sizes + s.offered[:, None] + self.seed) % 3 == 0)

    def own_metrics(self, s):
        return {"broken": s.n_groups[s.barred].sum(), "taken": s.n_groups.sum()}


@dataclass(frozen=True)
class RandomStorage(STORAGE):
    seed: int = 0
    share: float = 0.5

    def own_data(self, s, rng):
        return {"barred": np.random.default_rng([self.seed, rng.integers(2**32)]).random(64) < self.share}

    def forbidden(self, s):
        return np.array([[s.barred[s.request_page % 64], False]])

    def own_metrics(self, s):
        return {"broken": 0, "taken": s.used_pages[0]}


RANDOM = {"vm": RandomVM, "storage": RandomStorage, "task": RandomTask, "budget": RandomBudget}


# Counters. Each adds up what the steps have done, and `counted` must equal one of the simulator's own metrics.


@dataclass(frozen=True)
class Counting:
    weight: float = 0.01

    def own_data(self, s, rng):
        return {"total": 0, "steps": 0}

    def next_data(self, before, s):
        return {"total": s.total + self._increase(before, s), "steps": s.steps + 1}

    def added_cost(self, s):
        return self.weight * s.total

    def own_metrics(self, s):
        return {"counted": self._counted(s), "total": s.total, "steps": s.steps}


@dataclass(frozen=True)
class CountingVM(Counting, VM):
    def _increase(self, before, s):
        return 1

    def _counted(self, s):
        return s.total


@dataclass(frozen=True)
class CountingStorage(Counting, STORAGE):
    def _increase(self, before, s):
        return s.pages_written - before.pages_written

    def _counted(self, s):
        return 4 * s.total / s.n_requests


@dataclass(frozen=True)
class CountingTask(Counting, TASK):
    def _increase(self, before, s):
        return s.entity_cost @ (s.last_task != before.last_task)

    def _counted(self, s):
        return s.total - s.entity_cost @ ((s.task_of >= 0) & ~s.is_open[s.task_of])  # a team is paid when it is done


@dataclass(frozen=True)
class CountingBudget(Counting, BUDGET):
    def _increase(self, before, s):
        return int(s.n_rollouts > before.n_rollouts)

    def _counted(self, s):
        return s.n_rollouts / max(s.total, 1)


COUNTING = {"vm": CountingVM, "storage": CountingStorage, "task": CountingTask, "budget": CountingBudget}
COUNTED_METRICS = {"vm": "moves", "storage": "written_kib", "task": "cost", "budget": "mean_group"}


class SeesCount(CountingTask):
    def extra_slot_features(self, obs, state):
        return {"number": np.arange(len(obs["slots"])) + self.facts(state).steps}


def highest_number(obs):
    """A heuristic for `SeesCount`."""
    scores = obs["slots"][:, 34] - 99 * obs["slots"][:, 33] if obs["stage"][0] == 0 else 0
    return np.where(obs["action_mask"], scores, -np.inf).argmax()


def last_team(obs, s):
    """The same heuristic, for any subclass of `task`."""
    teams = np.flatnonzero(s.proposed_team.any(axis=0))
    return teams[-1] if obs["stage"][0] == 0 and len(teams) else obs["action_mask"].argmax()


def with_hooks(name, **members):
    """Return a small problem of a new subclass with these members."""
    return type("Mine", (allocenv.PROBLEMS[name],), members)(**SMALL[name])

"""The generalised assignment problem, with a reader for benchmark files, two heuristics and best known values.

An instance is `(costs, hours, capacity)`. A job may find every worker full, so the view reports the jobs that are left
as `missing`.
"""

from dataclasses import dataclass

import numpy as np

import allocenv


@dataclass
class State:
    costs: np.ndarray  # [jobs, workers]
    hours: np.ndarray  # [jobs, workers]
    free: np.ndarray  # [workers]
    worker_of: np.ndarray  # [jobs]  -1 while it waits
    spent: float = 0.0


@dataclass(frozen=True)
class Assignment(allocenv.EpisodeProblem):
    """Give each job to a worker who has the time for it, at the lowest total cost."""

    n_workers: int = 4

    minimises = "total cost"
    fully_observable = True  # nothing is hidden, so searches are fair
    generator_params = ("n_workers",)  # `evaluate` refuses them with files, on which they have no effect
    file_pattern = "*.txt"  # a folder's other files are skipped

    def sample_instance(self, rng):
        shape = (rng.integers(20, 41), self.n_workers)
        hours = rng.integers(5, 26, shape)
        return rng.integers(10, 51, shape), hours, 0.8 * hours.sum(axis=0) / self.n_workers  # as tight as the files

    def read_instance(self, path):
        n_workers, n_jobs, *numbers = map(int, path.read_text().split())
        costs, hours = np.reshape(numbers[:-n_workers], (2, n_workers, n_jobs))
        return costs.T, hours.T, np.array(numbers[-n_workers:])

    def start(self, instance):
        costs, hours, capacity = instance
        return State(costs, hours, free=capacity, worker_of=np.full(len(costs), -1))

    def decide(self, state, job, worker):
        state.worker_of[job] = worker
        state.free[worker] -= state.hours[job, worker]
        state.spent += state.costs[job, worker]

    def view(self, state):
        waits = state.worker_of < 0
        legal = waits[:, None] & (state.hours <= state.free)
        costs, hours = state.costs / state.costs.max(), state.hours / state.hours.max()
        fair_share = waits @ state.hours / len(state.free)

        return allocenv.View(
            legal=legal,
            cost=state.spent + waits @ state.costs.min(axis=1),  # a bound, so that a reward is a decision's regret
            missing=waits.sum(),
            items={"waits": waits, "workers": legal.mean(axis=1), "mean cost": costs.mean(axis=1)},
            places={"room": state.free / (state.free + fair_share + 1)},
            pairs={
                "extra cost": costs - costs.min(axis=1, keepdims=True),
                "extra hours": hours - hours.min(axis=1, keepdims=True),
                "share of room": state.hours / (state.free + 1),
            },
            context={"share waiting": waits.mean()},
        )


def quickest(state, view):
    return -state.hours


def balanced(state, view):
    return -view.pairs["extra cost"] - 2 * view.pairs["extra hours"]


RULES = {"quickest": quickest, "balanced": balanced}
BEST_KNOWN = {"c05100": 1931, "c10200": 2806}

allocenv.register(allocenv.ProblemSpec(Assignment, rules=RULES, report=allocenv.Report(best_known=BEST_KNOWN)))

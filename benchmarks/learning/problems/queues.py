"""Dispatching jobs with heavy-tailed sizes to servers of different speeds, each with its own queue.

An instance is `(gaps, sizes)`: the time after each job until the next one, and its work. Now and then, one job makes a
queue far longer than any that a training has seen. A policy must still avoid that queue.

Source: Harchol-Balter, "Performance Modeling and Design of Computer Systems", 2013, chapter 24.
"""

from dataclasses import dataclass

import numpy as np

import allocenv

SPEEDS = np.array([0.5, 0.5, 1.0, 1.0, 2.0])
LOAD = 0.7
TAIL = 1.5  # the exponent of the Pareto distribution, whose variance is infinite below 2


@dataclass
class Farm:
    gaps: np.ndarray  # [jobs]  hidden from `job` on
    sizes: np.ndarray  # [jobs]  hidden after `job`
    backlogs: np.ndarray  # [servers]  the time until each is idle
    job: int = 0
    response_time: float = 0.0


@dataclass(frozen=True)
class Queues(allocenv.EpisodeProblem):
    """Send each arriving job to a server, so that the mean time until a job is done is short."""

    n_jobs: int = 200

    minimises = "mean response time"
    generator_params = ("n_jobs",)

    def sample_instance(self, rng):
        gaps = rng.exponential(1 / (LOAD * SPEEDS.sum()), self.n_jobs)
        return gaps, (1 + rng.pareto(TAIL, self.n_jobs)) * (TAIL - 1) / TAIL

    def resample_future(self, instance, rng, farm):
        gaps, sizes = self.sample_instance(rng)
        gaps[: farm.job] = farm.gaps[: farm.job]
        sizes[: farm.job + 1] = farm.sizes[: farm.job + 1]
        return gaps, sizes

    def start(self, instance):
        return Farm(*instance, backlogs=np.zeros(len(SPEEDS)))

    def decide(self, farm, item, server):
        farm.backlogs[server] += farm.sizes[farm.job] / SPEEDS[server]
        farm.response_time += float(farm.backlogs[server])
        farm.backlogs = np.maximum(farm.backlogs - farm.gaps[farm.job], 0)
        farm.job += 1

    def view(self, farm):
        n_jobs = len(farm.sizes)
        size = farm.sizes[[min(farm.job, n_jobs - 1)]]
        return allocenv.View(
            legal=np.full((1, len(SPEEDS)), farm.job < n_jobs),
            cost=farm.response_time / n_jobs,
            items={"size": size},
            places={"backlog": farm.backlogs, "speed": SPEEDS},
            pairs={"service time": size[:, None] / SPEEDS},
            context={"total backlog": farm.backlogs.sum()},
        )


def least_work_left(farm, view):
    """Take the server that will be idle first."""
    return -view.places["backlog"][None]


def earliest_finish(farm, view):
    """Take the server that would finish this job first."""
    return -(view.places["backlog"] + view.pairs["service time"])


allocenv.register(
    allocenv.ProblemSpec(Queues, rules={"least_work_left": least_work_left, "earliest_finish": earliest_finish})
)

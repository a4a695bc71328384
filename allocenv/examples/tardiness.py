"""Total tardiness on a single machine. Each job has a time and a due date, and the jobs run one after another.

An instance is `(times, due_dates)`.

Sources: Potts and Van Wassenhove, Operations Research Letters 1, 1982, for the generator; Baker and Bertrand, Journal
of Operations Management 3, 1982, for MDD; Çetinkaya et al., arXiv 2510.24013, for MDDC; Lawler, Annals of Discrete
Mathematics 1, 1977, for the exact solver.
"""

import itertools
from dataclasses import dataclass
from functools import cache

import numpy as np

import allocenv

FAR_OFF = 25  # caps two features at about their maximum with 25 jobs, so that they stay familiar with more


@dataclass
class Queue:
    times: np.ndarray  # [jobs]
    due_dates: np.ndarray  # [jobs]
    waits: np.ndarray  # [jobs]
    now: int = 0
    tardiness: int = 0

    @property
    def modified_due_dates(self):
        """Each job's due date, or the time at which it would end if that is later."""
        return np.maximum(self.due_dates, self.now + self.times)


@dataclass(frozen=True)
class Tardiness(allocenv.EpisodeProblem):
    """Choose the next job, so that the sum of the times by which jobs are late is small."""

    n_jobs: int = 25

    minimises = "total tardiness"
    fully_observable = True
    generator_params = ("n_jobs",)

    def sample_instance(self, rng):
        times = rng.integers(1, 101, self.n_jobs)
        tightness = rng.choice([0.2, 0.4, 0.6, 0.8])
        date_range = rng.choice([0.2, 0.4, 0.6, 0.8, 1.0])
        shares = 1 - tightness + date_range * rng.uniform(-0.5, 0.5, self.n_jobs)
        return times, (shares * times.sum()).astype(int)

    def start(self, instance):
        times, due_dates = instance
        return Queue(times, due_dates, waits=np.ones(len(times), bool))

    def decide(self, queue, job, place):
        queue.waits[job] = False
        queue.now += int(queue.times[job])
        queue.tardiness += max(queue.now - int(queue.due_dates[job]), 0)

    def view(self, queue):
        unit = queue.times.mean()
        slack = queue.due_dates - queue.now - queue.times
        modified = queue.modified_due_dates
        earliest = modified.min(where=queue.waits, initial=modified.max())

        return allocenv.View(
            legal=queue.waits[:, None],
            cost=queue.tardiness,
            items={
                "time": queue.times / unit,
                "slack": np.clip(slack / max(queue.times @ queue.waits, 1), 0, FAR_OFF),
                "is late": slack < 0,
                "modified due date after the earliest": np.minimum((modified - earliest) / unit, FAR_OFF),
            },
            context={
                "share waiting": queue.waits.mean(),
                "share late": np.sum(queue.waits & (slack < 0)) / max(queue.waits.sum(), 1),
            },
        )


def edd(queue, view):
    """Take the earliest due date."""
    return -queue.due_dates[:, None]


def mdd(queue, view):
    """Take the earliest modified due date."""
    return -queue.modified_due_dates[:, None]


def mddc(queue, view):
    """Like `mdd`, but long jobs are put off. A language model found this heuristic and its constants."""
    waiting_times = queue.times[queue.waits]
    length = np.minimum(queue.times / (queue.now + waiting_times.max()), 1) ** 2
    date = np.maximum(queue.due_dates, queue.now + 1.1 * queue.times)
    return -(date * (1 + length / (1 + length)) + queue.times / (queue.now + waiting_times.mean()))[:, None]


def lawler(problem, instance, options):
    """Find the optimum. The longest job splits the others, in the order of their due dates, into before and after."""
    times, due_dates = (array.tolist() for array in instance)

    @cache
    def solve(jobs, start):
        if not jobs:
            return 0, ()

        longest = max(reversed(jobs), key=times.__getitem__)
        ends = list(itertools.accumulate((times[job] for job in jobs), initial=start))
        plans = []
        for n_first in range(jobs.index(longest) + 1, len(jobs) + 1):
            if n_first < len(jobs) and due_dates[jobs[n_first]] <= ends[n_first]:
                continue  # the next job is due by then, so it may as well go before
            cost_before, before = solve(tuple(job for job in jobs[:n_first] if job != longest), start)
            cost_after, after = solve(jobs[n_first:], ends[n_first])
            cost = cost_before + max(ends[n_first] - due_dates[longest], 0) + cost_after
            plans.append((cost, (*before, longest, *after)))
        return min(plans)

    cost, order = solve(tuple(sorted(range(len(times)), key=lambda job: (due_dates[job], times[job]))), 0)
    return allocenv.Solution(np.array([(job, 0) for job in order]), cost, optimal=True)


allocenv.register(
    allocenv.ProblemSpec(
        Tardiness,
        rules={"edd": edd, "mdd": mdd, "mddc": mddc},
        solvers=lambda problem: {"optimum": allocenv.SolverSpec(lawler, "exact")} if problem.n_jobs <= 50 else {},
    )
)

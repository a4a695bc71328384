"""Jobs on one machine, whose due dates a test may show in any form."""

from dataclasses import dataclass

import numpy as np

from allocenv import EpisodeProblem, View

DUE_DATES = "tests.support.due_dates:DueDates"


@dataclass
class Queue:
    times: np.ndarray
    due: np.ndarray  # infinite if a job has no due date
    epoch: float
    waits: np.ndarray
    now: float = 0.0
    tardiness: float = 0.0


@dataclass(frozen=True)
class DueDates(EpisodeProblem):
    """Order the jobs so that they are least late. Sorting them by due date is nearly optimal."""

    n_jobs: int = 12
    share_without: float = 0.0  # of the jobs that have no due date
    none: float = 9999.0  # what the view shows for these
    epoch: float = 0.0  # it is added to the dates that the view shows
    epoch_range: float = 0.0  # and so is a random number up to this
    unit: float = 1.0
    shown_count: int = 0  # if not 0, the view has this feature

    fully_observable = True

    def sample_instance(self, rng):
        due = np.where(rng.random(self.n_jobs) < self.share_without, np.inf, rng.uniform(5, 50, self.n_jobs))
        return rng.uniform(4, 6, self.n_jobs), due, self.epoch + self.epoch_range * rng.random()

    def start(self, instance):
        return Queue(*instance, waits=np.ones(len(instance[0]), bool))

    def decide(self, queue, job, place):
        queue.now += queue.times[job]
        queue.tardiness += max(queue.now - queue.due[job], 0.0)
        queue.waits[job] = False

    def view(self, queue):
        due = np.where(np.isfinite(queue.due), queue.epoch + self.unit * queue.due, self.none)
        return View(
            legal=queue.waits[:, None].copy(),
            cost=queue.tardiness,
            items={"time": queue.times, "due": due},
            context={"count": self.shown_count} if self.shown_count else {},
        )


def earliest_due_date(queue, view):
    return -np.minimum(queue.due, 1e6)[:, None]

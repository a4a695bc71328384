"""A problem with a choice to wait, in which the right decision is always the same and shows in the next reward."""

from dataclasses import dataclass

import numpy as np

import allocenv

SERVE, WAIT = 0, 1


@dataclass
class Desk:
    prices: np.ndarray  # [jobs]  hidden after `n_served`, and so is their number
    n_served: int = 0
    has_waited: bool = False
    cost: float = 0.0


@dataclass(frozen=True)
class Jobs(allocenv.EpisodeProblem):
    """Serve each job at once, or after one wait.

    Args:
        waits_from: the first job before which a wait is legal.
        counts: what `missing` is: the `work` that is left, a `flag`, a `queue` that rises and falls, or `nothing`.
    """

    n_jobs: int = 300
    job_cost: float = 10.0
    wait_cost: float = 2.0
    waits_from: int = 0
    counts: str = "work"

    def sample_instance(self, rng):
        return rng.normal(self.job_cost, 1, self.n_jobs) + rng.normal()

    def resample_future(self, prices, rng, desk):
        n_known = desk.n_served + 1
        return np.append(prices[:n_known], rng.normal(self.job_cost, 1, rng.integers(1, self.n_jobs)))

    def start(self, prices):
        return Desk(prices)

    def decide(self, desk, item, place):
        desk.cost += self.wait_cost if place == WAIT else float(desk.prices[desk.n_served])
        desk.n_served += int(place == SERVE)
        desk.has_waited = bool(place == WAIT)

    def view(self, desk):
        n_left = len(desk.prices) - desk.n_served
        may_wait = desk.n_served >= self.waits_from and not desk.has_waited
        queue = min(n_left, 2 + desk.n_served % 3)

        return allocenv.View(
            legal=np.array([[True, may_wait]]) & (n_left > 0),
            cost=desk.cost,
            places={"waits": np.array([0, 1])},
            context={"has waited": desk.has_waited},
            missing={"work": n_left, "flag": n_left > 0, "queue": queue, "nothing": 0}[self.counts],
        )

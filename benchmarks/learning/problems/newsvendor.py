"""A newsvendor. Each instance is a shop with a known mean demand, which a policy must follow over a wide range.

An instance is `(mean, demands)`. Source: Arrow, Harris and Marschak, "Optimal inventory policy", Econometrica, 1951.
"""

from dataclasses import dataclass

import numpy as np

import allocenv

AMOUNTS = np.arange(0.0, 62, 2)


@dataclass
class Season:
    mean: float
    demands: np.ndarray  # [days]  hidden from `day` on
    day: int = 0
    mismatch: float = 0.0


@dataclass(frozen=True)
class Newsvendor(allocenv.EpisodeProblem):
    """Order an amount each morning. A unit too many or too few costs 1."""

    n_days: int = 20

    minimises = "cost"
    generator_params = ("n_days",)

    def sample_instance(self, rng):
        mean = rng.uniform(10, 50)
        return mean, rng.poisson(mean, self.n_days)

    def resample_future(self, instance, rng, season):
        demands = rng.poisson(season.mean, len(season.demands))
        demands[: season.day] = season.demands[: season.day]
        return season.mean, demands

    def start(self, instance):
        return Season(*instance)

    def decide(self, season, item, amount):
        season.mismatch += float(abs(AMOUNTS[amount] - season.demands[season.day]))
        season.day += 1

    def view(self, season):
        return allocenv.View(
            legal=np.full((1, len(AMOUNTS)), season.day < len(season.demands)),
            cost=season.mismatch,
            places={"amount": AMOUNTS},
            context={"mean": season.mean},
        )


def order_the_mean(season, view):
    """Take the amount that is nearest to the mean demand."""
    return -abs(AMOUNTS - season.mean)[None]


allocenv.register(allocenv.ProblemSpec(Newsvendor, rules={"order_the_mean": order_the_mean}))

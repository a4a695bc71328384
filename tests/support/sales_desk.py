"""A small online `EpisodeProblem` whose optimal policy is known, with rules that read the future."""

from dataclasses import dataclass

import numpy as np

from allocenv import EpisodeProblem, ProblemSpec, View, register

SHELF_LIFE = 4
THRESHOLDS = (0.695, 0.625, 0.5, 0.0)  # the expected price of waiting, by the age of the unit


@dataclass
class Day:
    prices: np.ndarray  # those after `now` are hidden
    now: int = 0
    stock: int = 1
    revenue: float = 0.0
    forecast: float = 0.0  # for subclasses


@dataclass(frozen=True)
class Desk(EpisodeProblem):
    """A unit arrives at every fourth step, and spoils when the next does. Sell it at this price, or wait."""

    n_steps: int = 40

    maximises = "revenue"

    def sample_instance(self, rng):
        return rng.random(self.n_steps)

    def resample_future(self, prices, rng, day):
        return np.where(np.arange(len(prices)) <= day.now, prices, rng.random(len(prices)))

    def start(self, prices):
        return Day(prices)

    def decide(self, day, item, sells):
        day.revenue += sells * float(day.prices[day.now])
        day.now += 1
        day.stock = 1 if day.now % SHELF_LIFE == 0 else day.stock - sells

    def view(self, day):
        return View(
            legal=np.array([[True, day.stock > 0]]) & (day.now < len(day.prices)),
            cost=-day.revenue,
            items={"price": day.prices[[min(day.now, len(day.prices) - 1)]]},
            places={"sells": np.array([0, 1])},
            context={"age": day.now % SHELF_LIFE},
        )


def optimal(day, view):
    return 0, int(day.stock > 0 and day.prices[day.now] >= THRESHOLDS[day.now % SHELF_LIFE])


def peek(day, view):
    spoils_at = (day.now // SHELF_LIFE + 1) * SHELF_LIFE
    return 0, int(day.stock > 0 and day.prices[day.now] >= day.prices[day.now : spoils_at].max())


def with_rules(problem_class, **rules):
    """Return a new subclass for which these rules are registered."""
    subclass = type(problem_class.__name__, (problem_class,), {})
    register(ProblemSpec(subclass, rules=rules))
    return subclass

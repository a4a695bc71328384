"""A problem that `cma_es` learns in a moment, for tests that need real runs."""

from dataclasses import dataclass

import numpy as np

import allocenv

SHOP = "tests.support.shop:Shop"
MALL = "tests.support.shop:Mall"
BRIEF = {"train.total_steps": 400, "train.figures": False}
BRIEFLY = ("--steps", 400, "--set", "train.figures=false")
N_PURCHASES = 4


@dataclass
class Basket:
    offers: np.ndarray  # [purchases + 1, 2, sellers]  the price and the postage
    now: int = 0
    cost: float = 0.0


@dataclass(frozen=True)
class Shop(allocenv.EpisodeProblem):
    """Buy each of a few things from one of three sellers. The view shows the price, but not the postage."""

    minimises = "cost"
    fully_observable = True
    tax = 1.0

    def sample_instance(self, rng):
        return rng.uniform(1, 2, (N_PURCHASES + 1, 2, 3))

    def start(self, offers):
        return Basket(offers)

    def decide(self, basket, item, seller):
        basket.cost += self.tax * float(basket.offers[basket.now, :, seller].sum())
        basket.now += 1

    def view(self, basket):
        legal = np.full((1, 3), basket.now < N_PURCHASES)
        return allocenv.View(legal=legal, cost=basket.cost, places={"price": basket.offers[basket.now, 0]})


class Mall(Shop):
    """Another problem with the same instances."""

    tax = 2.0


def cheapest(basket, view):
    return -basket.offers[basket.now].sum(axis=0)[None]


def train(problem=SHOP, overrides=(), **options):
    return allocenv.train(f"{problem}/cma_es", overrides=BRIEF | dict(overrides), progress=False, **options)


allocenv.register(allocenv.ProblemSpec(Shop, rules={"cheapest": cheapest}))

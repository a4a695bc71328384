"""Weighted set covering. Each set has a price, and the chosen sets together must hold every element.

An instance is `(holds[set, element], prices)`. This problem was written after the defaults had been chosen.

Sources: Chvátal, Mathematics of Operations Research 4(3), 1979, for the greedy rule; Balas and Ho, Mathematical
Programming Study 12, 1980, for the generator and the rule with a logarithm.
"""

from dataclasses import dataclass

import numpy as np

import allocenv

DENSITY = 0.06


@dataclass
class Cover:
    holds: np.ndarray  # [sets, elements]
    prices: np.ndarray  # [sets]
    is_open: np.ndarray  # [elements]  not covered yet
    cost: int = 0


@dataclass(frozen=True)
class SetCover(allocenv.EpisodeProblem):
    """Choose the next set, until all elements are covered at a low price."""

    n_sets: int = 60
    n_elements: int = 40

    minimises = "price"
    fully_observable = True
    generator_params = ("n_sets", "n_elements")

    def sample_instance(self, rng):
        holds = rng.random((self.n_sets, self.n_elements)) < DENSITY
        two_sets = rng.random(holds.shape).argsort(axis=0)[:2]
        holds[two_sets, np.arange(self.n_elements)] = True
        return holds, rng.integers(1, 101, self.n_sets)

    def start(self, instance):
        holds, prices = instance
        return Cover(holds, prices, is_open=np.ones(holds.shape[1], bool))

    def decide(self, cover, item, place):
        cover.is_open &= ~cover.holds[item]
        cover.cost += int(cover.prices[item])

    def view(self, cover):
        newly_held = cover.holds[:, cover.is_open]
        gains = newly_held.sum(axis=1)
        return allocenv.View(
            legal=gains[:, None] > 0,
            cost=cover.cost,
            items={
                "price": cover.prices,
                "new elements": gains,
                "price of a new element": cover.prices / gains.clip(1),
                "rarity": newly_held @ (1 / newly_held.sum(axis=0)),
            },
            context={"share open": cover.is_open.mean()},
        )


def chvatal(cover, view):
    """Take the lowest price for each new element."""
    return -view.items["price of a new element"][:, None]


def balas_ho(cover, view):
    """Like `chvatal`, but large sets are preferred."""
    return -(view.items["price of a new element"] / np.log2(view.items["new elements"].clip(2)))[:, None]


allocenv.register(allocenv.ProblemSpec(SetCover, rules={"chvatal": chvatal, "balas_ho": balas_ho}))

"""The inventory with a second cost. Each instance draws its own price of a lost sale, and the view shows it.

One policy thus learns a whole range of prices. `find_price.py` then finds the price that keeps a limit on lost sales.
"""

from dataclasses import dataclass, replace

import numpy as np

import allocenv
from allocenv.examples.inventory import MAX_POSITION, Inventory, Store, base_stock


@dataclass
class PricedStore(Store):
    price: float = 0.0  # of a lost sale
    held: int = 0
    lost: int = 0


@dataclass(frozen=True)
class Service(Inventory):
    """Hold little stock and lose few sales. Each instance has its own price of a lost sale."""

    lowest_price: float = 2.0
    highest_price: float = 60.0

    generator_params = ("n_periods", "lowest_price", "highest_price")

    def sample_instance(self, rng):
        demands = super().sample_instance(rng)
        return demands, np.exp(rng.uniform(np.log(self.lowest_price), np.log(self.highest_price)))

    def resample_future(self, instance, rng, store):
        demands, price = instance
        return super().resample_future(demands, rng, store), price

    def start(self, instance):
        demands, price = instance
        return PricedStore(demands, super().start(demands).pipeline, price=price)

    def decide(self, store, item, amount):
        surplus = int(store.pipeline[0] - store.demands[store.period])
        store.held += max(surplus, 0)
        store.lost += max(-surplus, 0)
        super().decide(store, item, amount)

    def view(self, store):
        view = super().view(store)
        context = view.context | {"log price": np.log(store.price)}
        return replace(view, cost=store.held + store.price * store.lost, context=context)

    def metrics(self, state, row):
        store = self.episode_state(state, row)
        return super().metrics(state, row) | {"held": store.held, "lost": store.lost}


def priced_base_stock(store, view):
    """Order up to a higher level, and more at once, the more a lost sale costs. A grid search has tuned the numbers."""
    level = min(round(21.5 + 3 * view.context["log price"]), MAX_POSITION)
    return base_stock(store, view, level=level, cap=4 + np.searchsorted([3, 10, 30], store.price))


allocenv.register(allocenv.ProblemSpec(Service, rules={"priced_base_stock": priced_base_stock}))

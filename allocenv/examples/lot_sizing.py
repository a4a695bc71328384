"""Lot sizing with random demand. Four products share one line, and each lot costs a setup.

An instance is `demands[period, product]`. An item is a product, and a place is the size of its lot. The size 0 ends the
period: its demand is then served, and what is lacking waits until a later one.

Sources: van Hezewijk et al., International Journal of Production Research 61(6), 2023, for the problem and its
decisions; Scarf, "The optimality of (S, s) policies in the dynamic inventory problem", 1960, for the heuristic.
"""

from dataclasses import dataclass

import numpy as np

import allocenv

MEAN_DEMANDS = np.array([2, 3, 4, 5])
LOT_SIZES = np.array([0, 4, 8, 12, 16, 20])
CAPACITY = 24  # of a period
SETUP_COST = 20
BACKLOG_COST = 9  # for a unit and a period; holding one costs 1
FORESIGHT = 30  # caps `periods left` at the horizon of training, so that longer horizons look familiar


@dataclass
class Plant:
    demands: np.ndarray  # [periods, products]  hidden from `period` on
    stocks: np.ndarray  # [products]  negative if there is a backlog
    lots: np.ndarray  # [products]  made in this period
    period: int = 0
    cost: int = 0

    @property
    def room(self):
        return CAPACITY - self.lots.sum()


@dataclass(frozen=True)
class LotSizing(allocenv.EpisodeProblem):
    """Choose which products to make in each period, and how much, so that setups, stocks and backlogs cost little."""

    n_periods: int = 30

    minimises = "cost"
    generator_params = ("n_periods",)

    def sample_instance(self, rng):
        return rng.poisson(MEAN_DEMANDS, (self.n_periods, len(MEAN_DEMANDS)))

    def resample_future(self, demands, rng, plant):
        is_past = np.arange(len(demands))[:, None] < plant.period
        return np.where(is_past, demands, rng.poisson(MEAN_DEMANDS, demands.shape))

    def start(self, demands):
        return Plant(demands, stocks=2 * MEAN_DEMANDS, lots=np.zeros_like(MEAN_DEMANDS))

    def decide(self, plant, product, place):
        if place > 0:
            plant.lots[product] = LOT_SIZES[place]
            plant.stocks[product] += LOT_SIZES[place]
            plant.cost += SETUP_COST
            return

        plant.stocks -= plant.demands[plant.period]
        plant.cost += int(np.maximum(plant.stocks, -BACKLOG_COST * plant.stocks).sum())
        plant.lots[:] = 0
        plant.period += 1

    def view(self, plant):
        is_lot = LOT_SIZES > 0
        legal = (plant.lots == 0)[:, None] & is_lot & (plant.room >= LOT_SIZES)
        legal[0, 0] = True  # ending the period is one decision, so only the first product offers it

        covers = plant.stocks / MEAN_DEMANDS  # in periods of demand
        return allocenv.View(
            legal=legal & (plant.period < len(plant.demands)),
            cost=plant.cost,
            items={"cover": covers, "mean demand": MEAN_DEMANDS},
            places={"ends the period": ~is_lot, "size": LOT_SIZES},
            pairs={
                "cover before": covers[:, None] * is_lot,
                "cover after": (covers[:, None] + LOT_SIZES / MEAN_DEMANDS[:, None]) * is_lot,
            },
            context={
                "room": plant.room,
                "lowest cover": covers.min(),
                "periods left": min(len(plant.demands) - plant.period, FORESIGHT),
            },
        )


def reorder_point(plant, view, low=1.0, high=3.75):
    """Fill the product with the least cover up to `high` periods, if it has less than `low`: an (s, S) heuristic.

    `benchmarks/tuning/examples.py` has tuned both numbers.
    """
    covers = np.where(view.legal[:, 1], view.items["cover"], np.inf)
    product = covers.argmin()
    if covers[product] >= low:
        return 0, 0

    misses = np.where(view.legal[product], abs(view.pairs["cover after"][product] - high), np.inf)
    return product, 1 + misses[1:].argmin()


allocenv.register(allocenv.ProblemSpec(LotSizing, rules={"reorder_point": reorder_point}))

"""Inventory with lost sales. An order arrives four periods later, and a customer who finds no stock is lost.

An instance is the demand of each period. A place is the amount to order.

Sources: Zipkin, Operations Research 56(5), 2008, for the parameters; Xin, Operations Research 69(1), 2021, for the
capped base-stock heuristic.
"""

from dataclasses import dataclass
from functools import cache

import numpy as np
from scipy.stats import poisson

import allocenv

MEAN_DEMAND = 5
LOST_SALE_COST = 4  # holding a unit for a period costs 1
AMOUNTS = np.arange(11)
MAX_POSITION = 30  # of the stock and all orders together


@dataclass
class Store:
    demands: np.ndarray  # [periods]  hidden from `period` on
    pipeline: np.ndarray  # [4]  the stock, and what arrives in one, two and three periods
    period: int = 0
    cost: int = 0


@dataclass(frozen=True)
class Inventory(allocenv.EpisodeProblem):
    """Choose how much to order in each period, so that little is held and few sales are lost."""

    n_periods: int = 100

    minimises = "cost"
    generator_params = ("n_periods",)

    def sample_instance(self, rng):
        return rng.poisson(MEAN_DEMAND, self.n_periods)

    def resample_future(self, demands, rng, store):
        return np.append(demands[: store.period], rng.poisson(MEAN_DEMAND, len(demands) - store.period))

    def start(self, demands):
        return Store(demands, pipeline=np.array([6, 4, 4, 4]))

    def decide(self, store, item, amount):
        stock, next_arrival, *later_arrivals = store.pipeline.tolist()
        surplus = stock - int(store.demands[store.period])
        store.cost += max(surplus, -LOST_SALE_COST * surplus)
        store.pipeline = np.array([max(surplus, 0) + next_arrival, *later_arrivals, amount])
        store.period += 1

    def view(self, store):
        positions = store.pipeline.sum() + AMOUNTS
        return allocenv.View(
            legal=(positions[None] <= MAX_POSITION) & (store.period < len(store.demands)),
            cost=store.cost,
            places={"amount": AMOUNTS, "position then": positions},
            context=dict(zip(("stock", "due in 1", "due in 2", "due in 3"), store.pipeline, strict=True)),
        )


def base_stock(store, view, level=25, cap=AMOUNTS[-1]):
    """Order up to a level, counting what is on its way."""
    return 0, int(np.clip(level - store.pipeline.sum(), 0, cap))


def capped_base_stock(store, view):
    """Order up to a higher level, but never much at once. `benchmarks/tuning/examples.py` has tuned both heuristics."""
    return base_stock(store, view, level=26, cap=5)


@cache
def optimal_amounts():
    """Return the best order for each pipeline in the long run, by value iteration."""
    stocks = np.arange(MAX_POSITION + 1)
    demands = np.arange(10 * MEAN_DEMAND)
    chances = poisson.pmf(demands, MEAN_DEMAND)
    surplus = stocks[:, None] - demands
    period_costs = np.maximum(surplus, -LOST_SALE_COST * surplus) @ chances

    # The chance of each next stock, given the stock and the next arrival
    next_stocks = np.minimum(surplus.clip(0)[:, None] + AMOUNTS[:, None], MAX_POSITION)
    transitions = np.einsum("sadn,d->san", next_stocks[..., None] == stocks, chances)
    is_too_much = np.indices((len(stocks), *[len(AMOUNTS)] * 4)).sum(axis=0) > MAX_POSITION
    is_too_much[..., 0] = False

    values = np.zeros(is_too_much.shape[:-1])
    for _ in range(60):
        values_by_amount = np.where(is_too_much, np.inf, np.tensordot(transitions, values, 1))
        values = period_costs[:, None, None, None] + values_by_amount.min(axis=-1)
    return values_by_amount.argmin(axis=-1)


def play_optimally(problem, demands, options):
    store, plan = problem.start(demands), []
    for _ in demands:
        plan.append((0, optimal_amounts()[tuple(store.pipeline)]))
        problem.decide(store, *plan[-1])
    return allocenv.Solution(np.array(plan), store.cost)


allocenv.register(
    allocenv.ProblemSpec(
        Inventory,
        rules={"base_stock": base_stock, "capped_base_stock": capped_base_stock},
        solvers=lambda problem: {"optimum": allocenv.SolverSpec(play_optimally, "none")},
    )
)

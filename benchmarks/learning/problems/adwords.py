"""AdWords. Queries arrive one at a time, and each goes to an advertiser, who pays its bid while its budget lasts.

An instance is `(bids[keyword, advertiser], budgets, queries)`. This problem was written after the defaults had been
chosen. The generator is ours.

Sources: Mehta, Saberi, Vazirani and Vazirani, Journal of the ACM 54(5), 2007, for the problem and the rule MSVV;
Kalyanasundaram and Pruhs, Theoretical Computer Science 233, 2000, for Balance.
"""

from dataclasses import dataclass

import numpy as np

import allocenv

N_KEYWORDS = 12
N_ADVERTISERS = 8


@dataclass
class Market:
    bids: np.ndarray  # [keywords, advertisers]
    budgets: np.ndarray  # [advertisers]
    queries: np.ndarray  # [queries]  the keyword of each; hidden after `now`
    spent: np.ndarray  # [advertisers]
    now: int = 0

    @property
    def payments(self):
        """What each advertiser would pay for the present query."""
        keyword = self.queries[min(self.now, len(self.queries) - 1)]
        return np.minimum(self.bids[keyword], self.budgets - self.spent)


@dataclass(frozen=True)
class AdWords(allocenv.EpisodeProblem):
    """Give each query to an advertiser, so that the revenue is high."""

    n_queries: int = 80

    maximises = "revenue"
    generator_params = ("n_queries",)

    def sample_instance(self, rng):
        shape = (N_KEYWORDS, N_ADVERTISERS)
        bids = rng.integers(1, 11, shape) * (rng.random(shape) < 0.4)
        budgets = rng.integers(3, 11, N_ADVERTISERS) * self.n_queries // N_ADVERTISERS + 1
        return bids, budgets, rng.integers(N_KEYWORDS, size=self.n_queries)

    def resample_future(self, instance, rng, market):
        bids, budgets, queries = instance
        has_arrived = np.arange(len(queries)) <= market.now
        return bids, budgets, np.where(has_arrived, queries, rng.integers(N_KEYWORDS, size=len(queries)))

    def start(self, instance):
        bids, budgets, queries = instance
        return Market(bids, budgets, queries, spent=np.zeros_like(budgets))

    def decide(self, market, item, advertiser):
        market.spent[advertiser] += market.payments[advertiser]
        market.now += 1

    def view(self, market):
        return allocenv.View(
            legal=np.full((1, N_ADVERTISERS), market.now < len(market.queries)),
            cost=-market.spent.sum(),
            places={
                "payment": market.payments,
                "share spent": market.spent / market.budgets,
                "budget left": market.budgets - market.spent,
            },
            context={"share waiting": 1 - market.now / len(market.queries)},
        )


def greedy(market, view):
    """Take the highest payment."""
    return view.places["payment"][None]


def balance(market, view):
    """Of those who would pay, take the advertiser who has spent the least share of its budget."""
    return ((view.places["payment"] > 0) * (1 - view.places["share spent"]))[None]


def msvv(market, view):
    """Discount each payment by the share of the budget that is spent."""
    return (view.places["payment"] * (1 - np.exp(view.places["share spent"] - 1)))[None]


allocenv.register(allocenv.ProblemSpec(AdWords, rules={"greedy": greedy, "balance": balance, "msvv": msvv}))

"""Admission with departures. Requests arrive one at a time, and each runs on one of three hosts or is rejected.

An instance is `(classes, stays)`. A request that runs ends with the same chance in each step, and nobody knows when.

Sources: Sutton and Barto, "Reinforcement Learning", 2018, example 10.2, which has one host and one size; Miller,
Management Science 16(3), 1969, for trunk reservation.
"""

import itertools
from dataclasses import dataclass
from functools import cache

import numpy as np
from scipy.stats import binom

import allocenv

N_HOSTS = 3
HOST_CORES = 8
END_CHANCE = 0.05
SIZES = np.array([1, 2, 4])  # in cores
SIZE_OF_CLASS = np.array([0, 0, 1, 1, 2, 2])  # an index into `SIZES`
PRICE_OF_CLASS = np.array([1, 3, 2, 6, 8, 16])


@dataclass
class Cloud:
    classes: np.ndarray  # [requests]  hidden after `now`
    stays: np.ndarray  # [requests]  in steps; hidden until they are over
    hosts: np.ndarray  # [requests]  -1 unless it is running
    running: np.ndarray  # [hosts, sizes]  the number of running requests
    now: int = 0
    revenue: int = 0

    @property
    def next_class(self):
        return self.classes[min(self.now, len(self.classes) - 1)]


@dataclass(frozen=True)
class Admission(allocenv.EpisodeProblem):
    """Place each request on a host, or reject it to keep room for dearer ones. The last place stands for rejecting."""

    n_requests: int = 200

    maximises = "revenue"
    generator_params = ("n_requests",)

    def sample_instance(self, rng):
        return draw_requests(self.n_requests, rng)

    def resample_future(self, instance, rng, cloud):
        classes, stays = instance
        other_classes, other_stays = draw_requests(len(classes), rng)
        ages = cloud.now - np.arange(len(classes))
        return np.where(ages >= 0, classes, other_classes), np.where(stays <= ages, stays, ages.clip(0) + other_stays)

    def start(self, instance):
        classes, stays = instance
        return Cloud(classes, stays, hosts=np.full(len(classes), -1), running=np.zeros((N_HOSTS, len(SIZES)), int))

    def decide(self, cloud, item, place):
        if place < N_HOSTS:
            cloud.hosts[cloud.now] = place
            cloud.running[place, SIZE_OF_CLASS[cloud.next_class]] += 1
            cloud.revenue += int(PRICE_OF_CLASS[cloud.next_class])

        cloud.now += 1
        for request in np.flatnonzero((cloud.hosts >= 0) & (np.arange(len(cloud.stays)) + cloud.stays == cloud.now)):
            cloud.running[cloud.hosts[request], SIZE_OF_CLASS[cloud.classes[request]]] -= 1
            cloud.hosts[request] = -1

    def view(self, cloud):
        cores, price = SIZES[SIZE_OF_CLASS[cloud.next_class]], PRICE_OF_CLASS[cloud.next_class]
        rejects = np.arange(N_HOSTS + 1) == N_HOSTS
        free = np.append(HOST_CORES - cloud.running @ SIZES, 0)
        free_then = free - cores * ~rejects

        return allocenv.View(
            legal=(free_then[None] >= 0) & (cloud.now < len(cloud.classes)),
            cost=-cloud.revenue,
            items={"cores": [cores], "price": [price], "price of a core": [price / cores]},
            places={"free": free, "rejects": rejects},
            pairs={"free then": free_then[None], "large requests lost": (free // 4 - free_then // 4)[None]},
            context={"free cores": free.sum(), "share waiting": 1 - cloud.now / len(cloud.classes)},
        )


def draw_requests(n, rng):
    return rng.integers(len(PRICE_OF_CLASS), size=n), rng.geometric(END_CHANCE, n)


def best_fit(cloud, view):
    """Take the fullest host that holds the request."""
    return -view.pairs["free then"] - HOST_CORES * view.places["rejects"]


def reservation(cloud, view, reserves=(16, 0, 14, 0, 6, 0)):
    """Like `best_fit`, but each class must leave some cores free. `benchmarks/tuning/examples.py` has tuned them."""
    if view.context["free cores"] - view.items["cores"][0] < reserves[cloud.next_class]:
        return 0, N_HOSTS
    return best_fit(cloud, view)


@cache
def optimal_values():
    """Return the states of a host, and the long-run value of the hosts' states after a decision, by value iteration."""
    all_counts = itertools.product(*(range(HOST_CORES // size + 1) for size in SIZES))
    states = [counts for counts in all_counts if counts @ SIZES <= HOST_CORES]
    survivals = binom.pmf(np.array(states), np.array(states)[:, None], 1 - END_CHANCE).prod(axis=2)

    # The state of a host after it has taken a request of each size; -1 if that does not fit
    grown = [[tuple(counts + unit) for counts in states] for unit in np.eye(len(SIZES), dtype=int)]
    successors = [[states.index(counts) if counts in states else -1 for counts in row] for row in grown]

    values = np.zeros([len(states)] * N_HOSTS)
    for _ in range(200):
        values_after = np.einsum("ai,bj,ck,ijk->abc", survivals, survivals, survivals, values, optimize=True)
        placed = []
        for successor in successors:
            on_first_host = np.where(np.array(successor)[:, None, None] >= 0, values_after[successor], -np.inf)
            placed.append(np.max([on_first_host.swapaxes(0, host) for host in range(N_HOSTS)], axis=0))

        accepted = PRICE_OF_CLASS[:, None, None, None] + np.array(placed)[SIZE_OF_CLASS]
        values = np.maximum(values_after, accepted).mean(axis=0)
    return states, values_after


def play_optimally(problem, instance, options):
    states, values_after = optimal_values()
    cloud, plan = problem.start(instance), []

    def value(place):
        running = np.vstack([cloud.running, np.zeros(len(SIZES), int)])
        running[place, SIZE_OF_CLASS[cloud.next_class]] += 1
        earned = PRICE_OF_CLASS[cloud.next_class] * (place < N_HOSTS)
        return earned + values_after[tuple(states.index(tuple(counts)) for counts in running[:N_HOSTS].tolist())]

    for _ in cloud.classes:
        plan.append((0, max(np.flatnonzero(problem.view(cloud).legal[0]), key=value)))
        problem.decide(cloud, *plan[-1])
    return allocenv.Solution(np.array(plan), -cloud.revenue)


allocenv.register(
    allocenv.ProblemSpec(
        Admission,
        rules={"best_fit": best_fit, "reservation": reservation},
        solvers=lambda problem: {"optimum": allocenv.SolverSpec(play_optimally, "none")},
    )
)

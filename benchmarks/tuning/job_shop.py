"""Tune the weights of the job shop's rule `may_wait` by CMA-ES, on generated shops.

    python -m benchmarks.tuning.job_shop

It takes 15 million decisions, 75 times as many as our agent, so it plays all shops side by side in NumPy.
"""

import numpy as np
from cmaes import CMA

from allocenv.core import Array
from allocenv.examples.job_shop import JobShop

TERMS = ("machines", "time lost", "time", "delay")  # each is subtracted from "work left"
START = (0.5, 4.0, 0.1, 3.0)  # the first three are those of `four_terms`
N_GENERATIONS = 25
N_SHOPS = 1_000  # new ones in each generation
POPULATION = 12
SEED = 0


def makespans(weights: Array, times: Array, mean_work: Array) -> Array:
    """Return the rule's makespan [B] on the shops whose `Shop.times` and `Shop.mean_work` are stacked here."""
    n_shops, n_jobs, _, n_machines = times.shape
    shops = np.arange(n_shops)
    unit = times.max(axis=(1, 2, 3))[:, None, None]

    operations = np.zeros((n_shops, n_jobs), int)
    job_free = np.zeros((n_shops, n_jobs, 1))
    machine_free = np.zeros((n_shops, 1, n_machines))

    for _ in range(times.any(axis=3).sum(axis=(1, 2)).max()):
        upcoming = shops[:, None], np.arange(n_jobs), operations
        durations = times[upcoming]
        work = mean_work[upcoming][..., None]
        is_able = durations > 0

        starts = np.where(is_able, np.maximum(job_free, machine_free), 1e9)
        fastest = np.where(is_able, durations, unit).min(axis=2, keepdims=True)
        delay = starts - starts.min(axis=(1, 2), keepdims=True)
        terms = (is_able.mean(axis=2, keepdims=True), (durations - fastest) / unit, durations / unit, delay / unit)
        scores = work / work.max(axis=1, keepdims=True).clip(min=1e-9) - sum(
            map(np.multiply, weights, terms, strict=True)
        )

        is_legal = is_able & (starts < (starts + durations).min(axis=(1, 2), keepdims=True))
        jobs, machines = np.divmod(np.where(is_legal, scores, -np.inf).reshape(n_shops, -1).argmax(axis=1), n_machines)

        rows = np.flatnonzero(is_legal.any(axis=(1, 2)))
        jobs, machines = jobs[rows], machines[rows]
        job_free[rows, jobs, 0] = machine_free[rows, 0, machines] = (starts + durations)[rows, jobs, machines]
        operations[rows, jobs] += 1
    return job_free.max(axis=(1, 2))


def main() -> None:
    problem = JobShop()
    rng = np.random.default_rng(SEED)
    optimizer = CMA(np.zeros(len(TERMS)), sigma=0.5, population_size=POPULATION, seed=SEED)  # factors, as logarithms

    for generation in range(N_GENERATIONS):
        shops = [problem.start(problem.sample_instance(rng)) for _ in range(N_SHOPS)]
        arrays = np.array([shop.times for shop in shops]), np.array([shop.mean_work for shop in shops])

        candidates = [optimizer.ask() for _ in range(POPULATION)]
        results = [(candidate, makespans(START * np.exp(candidate), *arrays).mean()) for candidate in candidates]
        optimizer.tell(results)

        weights = dict(zip(TERMS, (START * np.exp(optimizer.mean)).round(2).tolist(), strict=True))
        print(generation, f"{np.mean([cost for _, cost in results]):.2f}", weights, flush=True)


if __name__ == "__main__":
    main()

"""The figures of docs/job_shop.md that `allocenv evaluate` does not give: `python -m benchmarks.job_shop`.

These are the time of a decision in the environment, and the best of many noisy episodes of the rule `four_terms`.
"""

import time

import numpy as np

import allocenv
from allocenv.core.solving.replay import replay_together
from allocenv.examples.job_shop import JobShop
from allocenv.heuristics import random_legal

N_SAMPLES = 100
WEIGHTS = (0.5, 4, 0.1)  # those of `four_terms`
NOISE = 0.05  # the scale of the Gumbel noise on the rule's scores; like the weights, chosen on the validation set


def decision_seconds(n_rows: int = 32, n_steps: int = 300) -> float:
    """Return the CPU time of a random decision, with its graph and its share of the restarts."""
    batch = allocenv.Batch(JobShop(), n_rows)
    batch.reset()
    policy = random_legal(np.random.default_rng(0))

    start = time.process_time()
    for _ in range(n_steps):
        batch.graph()
        batch.restart(np.flatnonzero(batch.step(policy(batch)).terminated))
    return (time.process_time() - start) / (n_rows * n_steps)


def best_plan(times: np.ndarray, rng: np.random.Generator, weights=WEIGHTS, noise=NOISE, n=N_SAMPLES) -> np.ndarray:
    """Return the best of n plans of `four_terms` with noise. They are made side by side, as a fast search would."""
    shop = JobShop().start(times)
    n_jobs, _, n_machines = times.shape
    rows = np.arange(n)
    operations = np.zeros((n, n_jobs), int)
    job_free = np.zeros((n, n_jobs, 1))
    machine_free = np.zeros((n, 1, n_machines))

    plans = []
    for _ in range(times.any(axis=2).sum()):
        durations = shop.times[np.arange(n_jobs), operations]
        work = shop.mean_work[np.arange(n_jobs), operations, None]
        is_able = durations > 0
        starts = np.where(is_able, np.maximum(job_free, machine_free), np.inf)

        relative = durations / times.max()
        lost = relative - relative.min(axis=2, where=is_able, initial=1, keepdims=True)
        penalty = weights[0] * is_able.mean(axis=2, keepdims=True) + weights[1] * lost + weights[2] * relative
        scores = work / work.max(axis=1, keepdims=True) - penalty + noise * rng.gumbel(size=starts.shape)
        scores[starts > starts.min(axis=(1, 2), keepdims=True)] = -np.inf

        jobs, machines = np.divmod(scores.reshape(n, -1).argmax(axis=1), n_machines)
        job_free[rows, jobs, 0] = machine_free[rows, 0, machines] = (starts + durations)[rows, jobs, machines]
        operations[rows, jobs] += 1
        plans.append(np.column_stack([jobs, machines]))
    return np.array(plans)[:, job_free.max(axis=(1, 2)).argmin()]


def main() -> None:
    print(f"A decision takes {1e6 * decision_seconds():.0f} µs.", flush=True)

    problem = JobShop(source=allocenv.data_file("job_shop/sd1"))
    rng = np.random.default_rng(0)
    shops = [shop for _, shop in problem.instance_set("test")]
    start = time.process_time()
    plans = [best_plan(shop, rng) for shop in shops]
    seconds = (time.process_time() - start) / len(shops)

    replays = replay_together(problem, shops, plans)
    assert not any(replay.refused for replay in replays)
    makespans = [replay.costs[-1] for replay in replays]
    print(f"The best of {N_SAMPLES} samples on SD1: {np.mean(makespans):.2f}, in {seconds:.2f} s for each shop.")


if __name__ == "__main__":
    main()

"""The figures of docs/job_shop.md that `allocenv evaluate` does not give: `python -m benchmarks.job_shop`.

These are the time of a decision in the environment, and the best of many noisy episodes of the rule `four_terms`.
"""

import time

import numpy as np

import allocenv
from allocenv.core.solving.episode_rule import EpisodeRulePolicy
from allocenv.core.solving.rollout import rollout
from allocenv.examples.job_shop import JobShop, four_terms
from allocenv.heuristics import random_legal

N_SAMPLES = 100
NOISE = 0.1  # the scale of the Gumbel noise on the rule's scores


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


def sampled_makespan(problem: JobShop, shop: np.ndarray, rng: np.random.Generator) -> float:
    """Return the lowest makespan of the noisy rule."""

    def noisy(state, view):
        return four_terms(state, view) + rng.gumbel(scale=NOISE, size=view.legal.shape)

    return min(episode.cost for episode in rollout(problem, [shop] * N_SAMPLES, EpisodeRulePolicy(noisy, "noisy")))


def main() -> None:
    print(f"A decision takes {1e6 * decision_seconds():.0f} µs.", flush=True)

    problem = JobShop(source=allocenv.data_file("job_shop/sd1"))
    rng = np.random.default_rng(0)
    start = time.process_time()
    makespans = [sampled_makespan(problem, shop, rng) for _, shop in problem.instance_set("test")]
    seconds = (time.process_time() - start) / len(makespans)
    print(f"The best of {N_SAMPLES} samples on SD1: {np.mean(makespans):.2f}, in {seconds:.2f} s for each shop.")


if __name__ == "__main__":
    main()

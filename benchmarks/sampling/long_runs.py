"""Print the share of groups with a gradient that `Allocator` gets in the last pass of short and long runs.

    python -m benchmarks.sampling.long_runs [FIRST_SEED]     (two minutes of one core; it needs the real data)

A pass has 8 rollouts per prompt. The allocator is told neither sources nor lengths. Each line ends with the smallest
lead over shuffling in any pass of the longest run, and with the largest standard error of its cells.
"""

import sys

import numpy as np
from scipy.stats import sem

from allocenv import Allocator
from allocenv.core import Array
from allocenv.problems.budget.instances.recorded import load_pools
from allocenv.problems.budget.reward import GRPO_GROUP

PASSES = (1, 2, 4, 8, 15, 30, 60, 100)
GROUP_SIZES = (3, 8)
N_SEEDS = 3
BATCHES_PER_POOL = 8


def pools() -> dict[str, Array]:
    """Return the success rates of each pool's prompts in each stage of training, [P, K]."""
    return {
        "a third useful": np.repeat([0.0, 0.5, 1.0], 200)[:, None],
        "nine tenths useful": np.repeat([0.0, 0.5], [60, 540])[:, None],
        "Beta(0.31, 0.45)": np.random.default_rng(0).beta(0.31, 0.45, (600, 1)),
        "real GRPO run": load_pools("grpo")["grpo"].rates,
        "recorded samples": max(load_pools("boinf").values(), key=lambda pool: pool.n_prompts).rates,
    }


def mixed_percentages(rates: Array, group_size: int, passes: int, seed: int) -> Array:
    """Return the allocator's percentage of mixed groups in each pass, and shuffling's expected one, [passes, 2]."""
    n_prompts, n_stages = rates.shape
    n_groups = n_prompts // BATCHES_PER_POOL
    n_steps = round(passes * GRPO_GROUP * n_prompts / (group_size * n_groups))
    of_shuffling = (1 - rates**group_size - (1 - rates) ** group_size).mean(axis=0)

    allocator = Allocator(n_prompts, group_size=group_size, seed=seed)
    rng = np.random.default_rng(seed).spawn(1)[0]
    shares = []
    for stage in np.arange(n_steps) * n_stages // n_steps:
        rows = allocator.choose(n_groups)
        allocator.observe(rows, rng.random(len(rows)) < rates[rows, stage])
        shares.append((allocator.stats()["mixed_groups"], of_shuffling[stage]))

    first_steps = np.arange(1, passes) * n_steps // passes
    return 100 * np.array([of_pass.mean(axis=0) for of_pass in np.split(np.array(shares), first_steps)])


def summary(rates: Array, group_size: int, seeds: range) -> str:
    """Return the line of one pool and group size."""

    def runs(passes: int) -> Array:
        return np.array([mixed_percentages(rates, group_size, passes, seed) for seed in seeds])

    # Unless the rates drift, a shorter run is the start of the longest.
    longest = runs(PASSES[-1])
    has_drift = np.ptp(rates, axis=1).any()
    ends = [(runs(passes) if has_drift and passes < PASSES[-1] else longest)[:, passes - 1, 0] for passes in PASSES]

    of_allocator, of_shuffling = longest.mean(axis=0).T
    leads = of_allocator - of_shuffling
    cells = " | ".join(f"{percentage:.0f}" for percentage in (of_shuffling[-1], *np.mean(ends, axis=1)))
    return f"{cells} | {leads.min():+.1f} in pass {leads.argmin() + 1} | {sem(ends, axis=1).max():.1f}"


def main(first_seed: int = 0) -> None:
    seeds = range(first_seed, first_seed + N_SEEDS)
    print("pool", "group", "shuffling", *PASSES, "smallest lead", "error", sep=" | ")
    for name, rates in pools().items():
        for group_size in GROUP_SIZES:
            print(name, group_size, summary(rates, group_size, seeds), sep=" | ", flush=True)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))

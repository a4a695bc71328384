"""How fast the reasoning budget is: exact allocation, a trainer's step, both environments.

pytest -o python_files='bench_*.py' benchmarks/bench_budget.py
"""

import numpy as np
import pytest

from allocenv import Allocator, make_problem
from allocenv.core.batch import Batch
from allocenv.heuristics import random_legal
from allocenv.problems.budget.allocator.knapsack import allocate
from allocenv.problems.budget.values import VALUES, beta_belief

GROUP, ROWS, STEPS = 8, 64, 50


@pytest.mark.parametrize("prompts", [256, 512, 8192])
def test_exact_allocation(benchmark, prompts):
    rng = np.random.default_rng(prompts)
    belief = beta_belief(rng.gamma(0.7, 2.0, prompts) + 0.05, rng.gamma(0.9, 3.0, prompts) + 0.05)
    benchmark(allocate, VALUES["infogain"], belief, GROUP * prompts)


def test_a_step_of_a_trainer(benchmark):
    """`allocate` and `observe` for 256 of 1,024 prompts named by text."""
    rng, allocator = np.random.default_rng(0), Allocator(n_prompts=1024)
    rates = rng.beta(0.35, 0.7, 1024)

    def step():
        rows = rng.permutation(1024)[:256]
        ids = [f"prompt {row}" for row in rows]
        counts = allocator.allocate(ids, GROUP * 256)
        allocator.observe(ids, rng.binomial(counts, rates[rows]), counts)

    benchmark(step)


@pytest.fixture(params=["budget", "voting"])
def batch(request):
    batch = Batch(make_problem(request.param), ROWS)
    batch.reset()
    return batch


def test_reset(benchmark, batch):
    benchmark(batch.reset)


@pytest.mark.parametrize("observed", [False, True])
def test_steps_of_all_rows(benchmark, batch, observed):
    """The same legal actions in each round."""
    policy, actions = random_legal(np.random.default_rng(0)), []
    initial_state = batch.state_dict()
    for _ in range(STEPS):
        actions.append(policy(batch))
        batch.step(actions[-1])

    def play():
        for action in actions:
            batch.step(action)
            if observed:
                batch.observe()

    benchmark.pedantic(play, setup=lambda: batch.load_state_dict(initial_state), rounds=20)

"""How fast the reasoning budget is: choosing a trainer's batch, and both environments.

pytest -o python_files='bench_*.py' benchmarks/speed/bench_budget.py
"""

import numpy as np
import pytest

from allocenv import Allocator, make_problem
from allocenv.core.batch import Batch
from allocenv.heuristics import random_legal

ROWS = 64
STEPS = 50

N_PROMPTS = 1_000_000
N_SOURCES = 10
BATCH_SIZE = 1024


@pytest.mark.parametrize("rule", ["retry", "shuffle", "knapsack_rl"])
@pytest.mark.parametrize("n_sources", [1, 1000, N_PROMPTS // 10])
@pytest.mark.parametrize("n_groups", [64, BATCH_SIZE])
def test_a_whole_step_with_a_million_prompts(benchmark, rule, n_sources, n_groups):
    """`choose`, `retry` and `observe`."""
    rng = np.random.default_rng(0)
    rates = rng.beta(0.3, 0.4, N_PROMPTS)
    allocator = Allocator(N_PROMPTS, rng.integers(n_sources, size=N_PROMPTS), rule=rule)

    def step():
        rows = allocator.choose(n_groups)
        rewards = rng.random(len(rows)) < rates[rows]
        if rule == "retry":
            retried = allocator.retry(rows, rewards)
            rows = np.append(rows, retried)
            rewards = np.append(rewards, rng.random(len(retried)) < rates[retried])
        allocator.observe(rows, rewards)

    benchmark.group = f"{n_groups} groups, {n_sources} sources"
    benchmark.pedantic(step, rounds=200, warmup_rounds=20)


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
    policy = random_legal(np.random.default_rng(0))
    actions = []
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

"""Speeds of task allocation, for an idle machine: `pytest -o python_files='bench_*.py' benchmarks/speed`."""

import numpy as np
import pytest

from allocenv.core.batch import Batch
from allocenv.problems.missions.instances.generators import MissionGenerator
from allocenv.problems.missions.routing.annealing import anneal
from allocenv.problems.task.problem import TaskAllocation
from allocenv.problems.task.solvers.heuristics import RULES, TeamPolicy
from allocenv.problems.task.solvers.linear import BestProposal, pretrained_weights

ROWS = [1, 256]


def played(batch, policy):
    """The actions of whole episodes, from the reset with seed 0."""
    batch.reset(0)
    actions = []
    while not batch.state.model.is_over.all():
        actions.append(policy(batch))
        batch.step(actions[-1])
    return actions


@pytest.mark.parametrize("n", ROWS)
def test_reset(benchmark, n):
    batch = Batch(TaskAllocation(action="entity"), n)
    missions = [batch.problem.sample_instance(np.random.default_rng(b)) for b in range(n)]
    benchmark(batch.load, missions)


@pytest.mark.parametrize("n", ROWS)
def test_steps_of_an_episode(benchmark, n):
    batch = Batch(TaskAllocation(action="entity"), n)
    actions = played(batch, TeamPolicy(RULES["greedy"], np.random.default_rng(0)))
    benchmark.extra_info["steps"] = n * len(actions)
    benchmark.pedantic(lambda: [batch.step(each) for each in actions], setup=lambda: batch.reset(0), rounds=20)


@pytest.mark.parametrize("n", ROWS)
def test_observe_after_a_step(benchmark, n):
    batch = Batch(TaskAllocation(action="entity"), n)
    actions = played(batch, TeamPolicy(RULES["greedy"], np.random.default_rng(0)))
    benchmark.extra_info["steps"] = n * len(actions)

    def run():
        for each in actions:
            batch.step(each)
            batch.observe()

    benchmark.pedantic(run, setup=lambda: batch.reset(0), rounds=10)


def test_episode_of_the_learnt_policy(benchmark):
    batch, policy = Batch(TaskAllocation(), 64), BestProposal(pretrained_weights())
    benchmark.pedantic(lambda: played(batch, policy), rounds=5, warmup_rounds=1)


@pytest.mark.parametrize("preset", ["dcmrta", "heteromrta"])
def test_tries_of_the_routing_search(benchmark, preset):
    problem = MissionGenerator(preset).sample(np.random.default_rng(0)).routing
    benchmark.pedantic(lambda: anneal(problem, 60.0, 0, max_iterations=2000), rounds=5)

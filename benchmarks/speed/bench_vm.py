"""How fast VM rescheduling is on synthetic clusters of the size of ByteDance's Medium snapshot (280 machines).

pytest -o python_files='bench_*.py' benchmarks/speed/bench_vm.py
"""

import time
import timeit
import tracemalloc

import numpy as np
import pytest
import torch

import allocenv
from allocenv.agents.nn.threads import one_thread
from allocenv.core.batch import Batch
from allocenv.core.solving.clock import counted
from allocenv.core.solving.solver import SolverOptions
from allocenv.problems.vm.instances.calibrated import calibrated_cluster
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.solvers.exact.solver import solve_exact
from allocenv.problems.vm.solvers.greedy import greedy
from allocenv.problems.vm.solvers.registry import SOLVERS

ROWS, MOVES = 16, 50
GROWING_SIZES = (125, 500, 2000)  # machines


@pytest.fixture(scope="module")
def cluster():
    return calibrated_cluster(280, np.random.default_rng(0))


@pytest.fixture
def batch(cluster):
    batch = Batch(VMRescheduling.on(cluster, max_moves=MOVES), ROWS)
    batch.reset()
    batch.observe()
    return batch


def legal_actions(batch):
    """As many legal actions as an episode has steps, drawn beforehand."""
    rng, actions = np.random.default_rng(0), []
    for _ in range(MOVES - 1):
        slots = np.array([rng.choice(np.flatnonzero(row)) for row in batch.observe().slot_mask[:, :-1]], np.int32)
        placements = [rng.choice(np.flatnonzero(row)) for row in batch.placement_mask(slots)]
        actions.append(np.stack([slots, placements], axis=1).astype(np.int32))
        batch.step(actions[-1])
    batch.reset()
    return actions


def test_reset_of_a_row(benchmark, batch, cluster):
    benchmark(lambda: batch.problem.reset_row(batch.state, 0, cluster))


@pytest.mark.parametrize("observed", [False, True])
def test_an_episode_of_all_rows(benchmark, batch, observed):
    actions = legal_actions(batch)

    def play():
        for action in actions:
            batch.step(action)
            if observed:
                batch.observe()

    benchmark.pedantic(play, setup=batch.reset, rounds=20)


def test_what_placements_mean(benchmark, batch):
    slots = np.zeros(ROWS, np.int32)
    benchmark(lambda: batch.placement_features(slots))


def test_greedy(benchmark, batch, cluster):
    benchmark(lambda: greedy(cluster, batch.problem.compiled_objective, MOVES))


def test_a_tenth_of_a_counted_second_of_ruin_and_recreate(benchmark, batch, cluster):
    def search():
        with counted():
            SOLVERS["ruin_recreate"].solver(batch.problem, cluster, SolverOptions(0.1, np.random.default_rng(0)))

    benchmark.pedantic(search, rounds=5, warmup_rounds=1)


def test_the_optimum_and_its_proof(benchmark, batch, cluster):
    benchmark.pedantic(
        lambda: solve_exact(cluster, batch.problem.compiled_objective, MOVES, 60.0), rounds=3, warmup_rounds=1
    )


@pytest.mark.parametrize(("source", "objective"), [("calibrated", "cpu:16"), ("pods", "cpu:4")])
def test_how_a_decision_of_the_graph_agent_grows(benchmark, capsys, source, objective):
    agent = allocenv.load("vm_two_stage")

    costs = []
    for n_pms in GROWING_SIZES:
        batch = Batch(VMRescheduling(source, n_pms, objective), 1)
        batch.reset(seed=0)
        policy = agent.policy(batch.problem)

        def decide(batch=batch, policy=policy):
            with one_thread():
                batch.step(policy(batch))

        seconds = min(timeit.repeat(decide, timer=time.process_time, number=1, repeat=6))
        costs.append((seconds, bytes_taken_by(decide)))

    benchmark.pedantic(decide, rounds=5)
    time_exponent, memory_exponent = np.polyfit(np.log(GROWING_SIZES), np.log(costs), deg=1)[0]
    with capsys.disabled():
        print(f"\n{source}: time grows as n^{time_exponent:.2f}, and memory as n^{memory_exponent:.2f}.")


def bytes_taken_by(function):
    """Return the peak of NumPy's memory during a call, plus all that torch allocates in it."""
    with torch.profiler.profile(profile_memory=True) as profile:
        tracemalloc.start()
        function()
        _, peak = tracemalloc.get_traced_memory()
        tracemalloc.stop()
    return peak + sum(max(event.self_cpu_memory_usage, 0) for event in profile.events())

"""Tune the baseline rules by search on the validation instances, and print the best settings.

python -m benchmarks.tuning.rules vm        # look_ahead
python -m benchmarks.tuning.rules storage   # frequency
python -m benchmarks.tuning.rules task      # tuned_patience, for whole teams
"""

import argparse
from itertools import product, starmap
from statistics import fmean, geometric_mean

import numpy as np
from cmaes import CMA

from allocenv.core.instances.instance_sets import sample_set
from allocenv.core.solving.rollout import rollout
from allocenv.problems.storage.instances.synthetic import synthetic_traces
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.simulator.simulation import measure_second_half
from allocenv.problems.storage.solvers.frequency import FrequencyReplayer, Settings
from allocenv.problems.task.instances.sets import TUNING_SEED
from allocenv.problems.task.problem import TaskAllocation
from allocenv.problems.task.solvers.linear import TunedPatience
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.solvers.look_ahead import LookAhead

N_SHOWN = 5
VM_START = (0.3, 0.7, 0.3, 0.1, 0.3, 0.02, 0.5, 0.1, 0.1, 0.3, 0.1, 0.1)  # a guess at the weights of `LookAhead`
VM_GENERATIONS = 10


def print_best(title, grid, objective):
    scores = {settings: objective(settings) for settings in grid}
    print(f"{title}: the best of {len(scores)} settings (worst: {max(scores.values()):.4f})")
    for settings in sorted(scores, key=scores.get)[:N_SHOWN]:
        print(f"  {scores[settings]:.4f}  {settings}", flush=True)


def tune_vm():
    """Tune one setting for all kinds of clusters by CMA-ES. As for the pretrained agent, they are all synthetic."""
    problems = {
        VMRescheduling(source="calibrated", n_pms=80, max_moves=16): 16,  # the number of clusters
        VMRescheduling(source="odd", n_pms=40, max_moves=20): 12,
        VMRescheduling(source="pods", n_pms=40, max_moves=20, objective="cpu:4"): 8,
        VMRescheduling(source="gridlocked", n_pms=60, max_moves=16, objective="gpu:1"): 24,
    }
    clusters = {problem: problem.validation_instances(n_clusters) for problem, n_clusters in problems.items()}

    def fragment_rates(weights):
        episodes = [rollout(problem, clusters[problem], LookAhead(*weights)) for problem in problems]
        return [fmean(episode.cost for episode in of_one_set) for of_one_set in episodes]

    search = CMA(np.array(VM_START), sigma=0.1, seed=0)
    print(f"fragment rates at the start: {np.round(fragment_rates(VM_START), 4)}")
    for _ in range(VM_GENERATIONS):
        candidates = [search.ask() for _ in range(search.population_size)]
        search.tell([(weights, fmean(fragment_rates(weights))) for weights in candidates])

    best = search.mean.round(2).tolist()
    print(f"at the end: {np.round(fragment_rates(best), 4)}\n  {LookAhead(*best)}")


def tune_storage():
    traces = list(synthetic_traces("validation"))
    system = Storage().system

    def normalised_latency(settings):
        return geometric_mean(
            measure_second_half(trace, system, FrequencyReplayer(trace, settings)).normalised for trace in traces
        )

    grid = product((2.0, 8.0, 32.0, 128.0), (1.0, 2.0, 3.0, 5.0), (0.5, 1.5, 2.5, 3.5))
    print_best("relative latency", starmap(Settings, grid), normalised_latency)


def tune_task():
    problem = TaskAllocation()
    missions = [mission for _, mission in sample_set("tuning", problem.sample_instance, TUNING_SEED)]

    def cost(rule):
        return fmean(episode.cost for episode in rollout(problem, missions, rule.policy()))

    grid = product((0.2, 0.3, 0.4, 0.5, 0.6, 0.8), (0.0, 0.1, 0.2, 0.4, 0.6), (0.0, 0.05, 0.1, 0.2, 0.3))
    print_best("cost minus value", starmap(TunedPatience, grid), cost)


if __name__ == "__main__":
    tuners = {"vm": tune_vm, "storage": tune_storage, "task": tune_task}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("problem", choices=tuners)
    tuners[parser.parse_args().problem]()

"""Tune the baseline rules by grid search on the validation instances, and print the best settings.

python -m benchmarks.tune_rules vm        # nearest_chunk; needs the real data
python -m benchmarks.tune_rules storage   # frequency
python -m benchmarks.tune_rules task      # tuned_patience, for whole teams
"""

import argparse
from functools import cache, partial
from itertools import product, starmap
from statistics import fmean, geometric_mean

from allocenv.core.instance_sets import sample_set
from allocenv.core.replay import replay
from allocenv.core.rollout import rollout
from allocenv.problems.registry import spec_of
from allocenv.problems.storage.instances.sets import synthetic_traces
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.simulator.simulation import measure_second_half
from allocenv.problems.storage.solvers.frequency import FrequencyReplayer, Settings
from allocenv.problems.task.instances.sets import TUNING_SEED
from allocenv.problems.task.problem import Task
from allocenv.problems.task.solvers.tuned_patience import TunedPatience
from allocenv.problems.vm.problem import VM
from allocenv.problems.vm.solvers.nearest_chunk import NearestChunk

N_SHOWN = 5


def print_best(title, grid, objective):
    scores = {settings: objective(settings) for settings in grid}
    print(f"{title}: the best of {len(scores)} settings (worst: {max(scores.values()):.4f})")
    for settings in sorted(scores, key=scores.get)[:N_SHOWN]:
        print(f"  {scores[settings]:.4f}  {settings}", flush=True)


def tune_vm():
    """Tune one setting for all kinds of clusters, as there is one pretrained agent for them."""
    varied = VM(source="varied", n_pms=150, max_moves=20)
    validation_sets = {"varied": (varied, varied.validation_instances(64))}  # as in configs/vm/varied.toml
    for name in ("t1_validation", "odd_validation", "pods_validation"):
        clusters = [cluster for _, cluster in VM().instance_set(name)]
        validation_sets[name] = (VM(**spec_of(VM).params_for(name)).for_instances(clusters), clusters)

    @cache
    def fragment_rate(name, rule):
        problem, clusters = validation_sets[name]
        plans = [episode.actions for episode in rollout(problem, clusters, rule)]
        return fmean(replay(problem, cluster, plan).costs.min() for cluster, plan in zip(clusters, plans, strict=True))

    grid = product((0.1, 0.3, 1.0), (0.0, 0.1, 1.0), (0.0, 0.05, 0.2), (0.0, 0.3), (1.0,))
    rules = list(starmap(NearestChunk, grid))
    for name in validation_sets:
        print_best(f"fragment rate on {name}", rules, partial(fragment_rate, name))
    print_best(
        "geometric mean", rules, lambda rule: geometric_mean(fragment_rate(name, rule) for name in validation_sets)
    )


def tune_storage():
    traces = list(synthetic_traces("validation"))
    system = Storage().system

    def normalised_latency(settings):
        return geometric_mean(
            measure_second_half(trace, system, FrequencyReplayer(trace, settings)).normalised for trace in traces
        )

    grid = product((2.0, 8.0, 32.0, 128.0), (1.0, 2.0, 3.0, 5.0), (0.5, 1.5, 2.5, 3.5))
    print_best("latency / Fast-Only", starmap(Settings, grid), normalised_latency)


def tune_task():
    problem = Task()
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

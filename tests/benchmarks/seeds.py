"""Tables of trainings with several seeds: greedy decisions of each run's best checkpoint, on held-out instances.

python tests/benchmarks/seeds.py vm RUN ...           any runs for VMs, on T1 and on 100 more of its kind
python tests/benchmarks/seeds.py storage RUN ...      runs of storage/admission, on the second halves of real traces
python tests/benchmarks/seeds.py task RUN ...         runs of task/two_stage, also on other kinds of missions
python tests/benchmarks/seeds.py generalist RUN ...   runs of vm/generalist, against the best shipped specialists

Up to a minute a run. ± is half the 95 % interval over runs. All but `task` need $ALLOCENV_DATA.
"""

import sys
import time
from collections import defaultdict
from pathlib import Path

import numpy as np

from allocenv.agents.solvers import learnt_solvers, load_agent, shipped_solvers
from allocenv.core.rollout import SolverOptions, replay, rollout
from allocenv.evaluation.output import margin
from allocenv.problems import make_problem
from allocenv.problems.storage.admission import LearntAdmission
from allocenv.problems.storage.readers import Input
from allocenv.problems.storage.rules import System
from allocenv.problems.storage.simulation import second_half
from allocenv.problems.storage.solvers import POLICIES
from allocenv.problems.task.instance_sets import HELD_OUT, N_HELD_OUT
from allocenv.problems.task.problem import Task
from allocenv.problems.task.solvers.learnt import earned, shipped
from allocenv.problems.vm.instance_sets import real_snapshot
from allocenv.problems.vm.instances import churned

TRACES = ("cloudphysics", "w106", "financial1", "OLTP", "P2", "P3", "tpcc", "wsrch")
SIZES = ((20, 3), (30, 5), (60, 3), (60, 10), (100, 5), (100, 10), (200, 10))  # entities, slots
KINDS = {f"{m} x {t}": {"n_entities": m, "n_slots": t} for m, t in SIZES} | {"material": {"preset": "material"}}
SPECIALISTS = {  # problem -> parameters, instance set, contender: as in the tables of the READMEs
    "vm": ({}, "t1", "two_stage_greedy"),
    "storage": ({"mode": "admission", "episode": 5000, "warm": 8000}, "default", "ppo"),
    "task": ({"action": "team"}, "held_out", "two_stage"),
    "budget": ({}, "default", "two_stage"),
}


def spread(values, digits=2):
    return f"{np.mean(values):.{digits}f} ± {margin(values):.{digits}f}"


def greedy(run, name, problem):
    return list(learnt_solvers(run, name, problem).values())[-1]


def solved(solver, problem, instances):
    """Return the solutions, and the mean seconds of all but the first, which compiles."""
    found, times = [], []
    for instance in instances:
        found.append(solver(problem, instance, SolverOptions(600.0, np.random.default_rng(0))))
        times.append(time.perf_counter())
    return found, np.diff(times).mean()


def objective(solver, problem, instances):
    return np.mean([each.objective for each in solved(solver, problem, instances)[0]])


def vm(runs):
    yield "config", "runs", "T1, % above the optimum", "worst run", "100 more clusters", "worst run", "ms"
    clusters = [cluster for _, cluster in make_problem("vm").instance_set("t1")]
    clusters += [churned(real_snapshot("medium"), np.random.default_rng([600_000, i])) for i in range(100)]
    problem, configs = make_problem("vm").for_instances(clusters), defaultdict(list)
    bound = np.array([each.bound for each in solved(problem.solvers["exact"].solver, problem, clusters)[0]])
    for run in runs:
        plans, seconds = solved(greedy(run, "vm", problem), problem, clusters)
        rates = np.array([replay(problem, c, plan.actions).costs[-1] for c, plan in zip(clusters, plans, strict=True)])
        gaps = [100 * (rates[part].sum() / bound[part].sum() - 1) for part in (np.s_[:20], np.s_[20:])]
        configs[Path(run).name.split("-seed")[0]].append((*gaps, 1000 * seconds))
    for name, rows in configs.items():
        t1, more, ms = np.transpose(rows)
        yield name, len(rows), spread(t1), f"{t1.max():.2f}", spread(more), f"{more.max():.2f}", f"{ms.mean():.0f}"


def storage(runs):
    yield "trace", "H, M: % less than lru_p05", "H, L_SSD: % less than lru_p05", "worst run / slow_only"
    weights, savings = [load_agent(run).policy().weights for run in runs], []
    for name in TRACES:
        trace, saved, worst = Input(name).read().trace, [], 0.0
        for system in map(System.named, ("H,M", "H,L_SSD")):
            slow, rule = (
                np.mean([second_half(trace, system, POLICIES[policy].make(), seed).mean for seed in range(3)])
                for policy in ("slow_only", "lru_p05")
            )
            means = np.array([second_half(trace, system, LearntAdmission(each)).mean for each in weights])
            saved.append(100 * (1 - means / rule))
            worst = max(worst, means.max() / slow)
        savings.append(saved)
        yield name, *(spread(each, 1) for each in saved), f"{worst:.3f}"
    yield "mean", *(spread(each, 1) for each in np.mean(savings, 0)), ""


def task(runs):
    yield "missions", "learnt", "agents (95 % over runs)", "worst run"
    for name, params in {"held_out": {}, **KINDS}.items():
        problem = Task(action="team", **params)
        missions = [problem.draw(np.random.default_rng([HELD_OUT, i])) for i in range(60 if params else N_HELD_OUT)]
        learnt = earned(Task(**params), missions, shipped(problem.preset)[None]).mean()
        policies = [load_agent(run, problem=problem).policy() for run in runs]
        nets = [-np.mean([each.cost for each in rollout(problem, missions, policy)]) for policy in policies]
        yield name, f"{learnt:.2f}", spread(nets), f"{min(nets):.2f}"


def generalist(runs):
    yield "problem", "specialist", "generalists", "% worse", "worst run"
    for name, (params, instance_set, specialist) in SPECIALISTS.items():
        instances = [instance for _, instance in make_problem(name, **params).instance_set(instance_set)]
        problem = make_problem(name, **params).for_instances(instances)
        best = objective(shipped_solvers(problem)[specialist].solver, problem, instances)
        found = np.array([objective(greedy(run, name, problem), problem, instances) for run in runs])
        worse = 100 * (found - best) / abs(best)
        yield name, f"{specialist} {best:.4f}", spread(found, 4), spread(worse), f"{worse.max():.2f}"


if __name__ == "__main__":
    tables = {table.__name__: table for table in (vm, storage, task, generalist)}
    if len(sys.argv) < 3 or sys.argv[1] not in tables:
        sys.exit(__doc__)
    for i, row in enumerate(tables[sys.argv[1]](sys.argv[2:])):
        print("|", " | ".join(map(str, row)), "|", flush=True)
        if i == 0:
            print("| --- |" + " ---: |" * (len(row) - 1))

"""The leaderboard's tables for the larger budget, and the time that an episode takes with each method.

python -m benchmarks.leaderboard.run FOLDER --algorithms two_stage_large linear_policy_large   # the runs
python -m benchmarks.leaderboard.large FOLDER   # the times, on an idle machine

The time of a decision does not depend on the weights. So that one machine can time all methods within minutes, the
timed agents are trained only briefly, in that folder.
"""

import argparse
import json
import math
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from statistics import fmean

import numpy as np

import allocenv
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.agents.nn.threads import one_thread
from allocenv.core import Instance, Problem
from allocenv.core.reporting.differences import NOT_SIGNIFICANT
from allocenv.core.reporting.statistics import Interval, difference_interval, margin_of_error
from allocenv.core.solving.rollout import Policy, rollout
from allocenv.core.solving.solver import SolverOptions
from allocenv.evaluation.inputs.baselines import available_baselines
from allocenv.evaluation.suite.anchors import stored_anchors
from allocenv.evaluation.suite.files import leaderboard_records
from allocenv.evaluation.suite.records import Record
from allocenv.evaluation.suite.scoring.tables import NO_VALUE, STALE
from allocenv.evaluation.suite.task import SYNTHETIC
from allocenv.evaluation.suite.tasks import TASKS, choose_tasks
from allocenv.evaluation.tables.text import markdown_grid
from allocenv.utils.code.provenance import machine
from allocenv.utils.files.io import read_json_object, write_atomically
from benchmarks.leaderboard.anchors import SEARCH_SECONDS
from benchmarks.leaderboard.cells import (
    LARGE_AGENT,
    LARGE_ALGORITHMS,
    LARGE_BUDGET,
    LARGE_CONFIGS,
    LARGE_LINEAR,
    TASKS_BY_NAME,
)
from benchmarks.pages.marks import STORED

TIMES_FILE = STORED / "episode_times.json"
N_TIMED_EPISODES = 20
N_BRIEF_DECISIONS = 30_000
USUAL_AGENT = "two_stage"
SEARCH = "search"


def scores_table() -> str:
    """Return the mean scores on each task that the large agent has run on, and its lead over the linear policy."""
    headers = ["task", "usual budget", "linear policy", "large agent", "search", "lead over linear", "gap closed"]

    rows = []
    for task in LARGE_CONFIGS:
        usual, linear, large = (runs_of(name, task) for name in (USUAL_AGENT, LARGE_LINEAR, LARGE_AGENT))
        if not large:
            continue

        search = stored_anchors()[task][SYNTHETIC].search
        lead = _lead_text(lead_over(large, linear)) if linear else NO_VALUE
        share = f"{(_score(large) - _score(usual)) / (search - _score(usual)):.0%}"
        rows.append([task, *map(_score_text, (usual, linear, large)), f"{search:.2f}", lead, share])
    return markdown_grid(headers, rows) + "\n"


def times_table() -> str:
    """Return the milliseconds of an episode with each method, and the large agent's seeds and time of training."""
    times = read_json_object(TIMES_FILE)

    rows = []
    for task in LARGE_CONFIGS:
        if runs := runs_of(LARGE_AGENT, task):
            episodes = [f"{1000 * times[task][name]:.0f} ms" for name in (LARGE_LINEAR, LARGE_AGENT, SEARCH)]
            minutes = fmean(run.cpu_seconds for run in runs) / 60
            rows.append([task, *episodes, f"{minutes:.0f} min", f"{runs[0].seed} to {runs[-1].seed}"])
    return markdown_grid(["task", "linear policy", "large agent", "search", "large training", "seeds"], rows) + "\n"


def runs_of(algorithm: str, task: str) -> list[Record]:
    """Return the published runs of a cell, in the order of their seeds."""
    records = leaderboard_records([*TASKS, *choose_tasks(budget=LARGE_BUDGET)])
    runs = [record for record in records if (record.algorithm, record.task) == (algorithm, task)]
    return sorted(runs, key=lambda run: run.seed)


def lead_over(runs: Sequence[Record], other_runs: Sequence[Record]) -> Interval:
    """Return the difference of two cells' scores. As in an evaluation, its interval covers instances and seeds."""
    anchors = stored_anchors()[runs[0].task][SYNTHETIC]
    own, other = (  # [seeds, instances]
        np.array([run.instance_costs(SYNTHETIC) for run in cell]) / (anchors.naive - anchors.rule)
        for cell in (runs, other_runs)
    )
    over_seeds = math.hypot(margin_of_error(own.mean(axis=1)), margin_of_error(other.mean(axis=1)))
    return difference_interval(other.mean(axis=0) - own.mean(axis=0)).widened(over_seeds)


def _score(runs: Sequence[Record]) -> float:
    return fmean(run.scores[SYNTHETIC] for run in runs)


def _score_text(runs: Sequence[Record]) -> str:
    return f"{STALE * runs[0].is_stale}{_score(runs):.2f}" if runs else NO_VALUE


def _lead_text(lead: Interval) -> str:
    return f"{lead.mean:.2f} ± {lead.margin:.2f}{NOT_SIGNIFICANT * (lead.low <= 0 <= lead.high)}"


def episode_seconds(task_name: str, folder: Path) -> dict[str, float]:
    """Return the mean time of the search and of the large agents for one test instance at a time, on one core."""
    task = TASKS_BY_NAME[task_name]
    ((_, problem, instances),) = task.test_sets[SYNTHETIC].load(task.problem)
    instances = instances[:N_TIMED_EPISODES]

    search = available_baselines(problem, instances)[task.search].solver
    options = SolverOptions(SEARCH_SECONDS, np.random.default_rng(0))
    methods: dict[str, Callable[[Instance], object]] = {SEARCH: lambda instance: search(problem, instance, options)}

    for name, overrides in LARGE_ALGORITHMS.items():
        config = LARGE_CONFIGS[task_name]
        overrides = {**overrides, "name": f"{task_name}-{name}"}
        (run,) = allocenv.train(config, overrides=overrides, steps=N_BRIEF_DECISIONS, out=folder).runs
        agent = TrainedAgent.from_run(run.folder, "last")
        # As a rule, the linear policy needs neither torch nor its critic.
        policy = agent.build(problem).network.as_rule() if name == LARGE_LINEAR else agent.policy(problem)
        methods[name] = partial(_play, problem, policy)

    with one_thread():
        return {name: _mean_seconds(method, instances) for name, method in methods.items()}


def _play(problem: Problem, policy: Policy, instance: Instance) -> None:
    rollout(problem, [instance], policy)


def _mean_seconds(method: Callable[[Instance], object], instances: Sequence[Instance]) -> float:
    method(instances[0])  # loads the kernels
    start_time = time.process_time()
    for instance in instances:
        method(instance)
    return round((time.process_time() - start_time) / len(instances), 5)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path, help="the folder of the runs")
    folder = parser.parse_args().folder

    times = {task: {**episode_seconds(task, folder), "machine": machine()} for task in LARGE_CONFIGS}
    write_atomically(TIMES_FILE, json.dumps(times, indent=1) + "\n")


if __name__ == "__main__":
    main()

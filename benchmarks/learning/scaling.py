"""Measure what a wider training buys: the time of an iteration, and the score beside that of a longer training.

    python -m benchmarks.learning.scaling time [CONFIG...]           # on as many idle cores as --factor
    python -m benchmarks.learning.scaling wider TASK --out FOLDER    # or `longer`; it stores and draws the scores
    python -m benchmarks.learning.scaling rates TASK --out FOLDER    # the validation scores of other learning rates

`wider` and `longer` get fresh seeds from the present commit. Their factor of 1 is the leaderboard's.
"""

import argparse
import json
import time
from contextlib import ExitStack, closing
from dataclasses import replace
from pathlib import Path

import numpy as np
import torch
from matplotlib.figure import Figure
from stable_baselines3.common.logger import Logger

from allocenv.agents.base import Trainable, build_agent
from allocenv.agents.config import RunConfig
from allocenv.agents.config.overrides import flatten_tables
from allocenv.agents.engines.builders import agent_builder
from allocenv.agents.engines.options import EngineOptions
from allocenv.agents.shards.settings import widened
from allocenv.agents.training.reward_scale import with_reward_scale
from allocenv.evaluation.suite.config_algorithms import ConfigAlgorithm
from allocenv.evaluation.suite.task import SYNTHETIC
from allocenv.utils.code.provenance import provenance
from allocenv.utils.display.plotting import to_png
from allocenv.utils.files.io import read_json_object, write_atomically
from benchmarks.leaderboard.cells import TASKS_BY_NAME, fresh_seeds, run_cell
from benchmarks.leaderboard.run import stored_results
from benchmarks.pages.marks import STORED

AGENT = "two_stage"
RESULTS_FILE = STORED / "scaling.json"
TIMED_CONFIGS = ("missions", "vm", "allocenv.examples.job_shop:JobShop")
N_TIMED_ITERATIONS = 8
WIDENED_KEYS = ("train.shards", "train.n_envs", "train.learning_rate", "agent_params.batch_size")
RATE_MULTIPLES = (1, 2, 4)
TUNING_SEED = 0
LABELS = {"longer": "longer, on one core", "wider": "wider, with --widen"}


def print_iteration_times(name: str, factor: int) -> None:
    """Let a plain, a sharded and a wide training take turns, and print the mean time of their iterations."""
    torch.set_num_threads(1)
    config = RunConfig.load(name)
    problem = config.make_problem()
    config = with_reward_scale(config, problem, resumed_folder=None)
    variants = {
        f"--set train.shards={factor}": replace(config, train=replace(config.train, shards=factor)),
        f"--widen {factor}": widened(config, factor),
    }

    with ExitStack() as stack:
        agents = [stack.enter_context(closing(build_agent(config, problem, Logger(None, []))))]
        for variant in variants.values():
            build = stack.enter_context(agent_builder(variant, EngineOptions(processes=factor)))
            agents.append(stack.enter_context(closing(build(variant, problem, Logger(None, [])))))

        for agent in agents:
            agent.standardise_features()
            agent.run_iteration()  # the first iteration starts the workers, and loads the kernels
        times = [list(map(_iteration_seconds, agents)) for _ in range(N_TIMED_ITERATIONS)]

    plain_time, *other_times = np.mean(times, axis=0)
    ratios = (
        f"{seconds / plain_time:.2f} with {option}" for option, seconds in zip(variants, other_times, strict=True)
    )
    print(f"{name}: an iteration takes {plain_time:.2f} s, and that times {' and '.join(ratios)}")


def _iteration_seconds(agent: Trainable) -> float:
    start_time = time.perf_counter()
    agent.run_iteration()
    return time.perf_counter() - start_time


def wide_overrides(task: str, factor: int) -> dict[str, float]:
    """Return the settings that `--widen` changes in a task's config. The budget sets its length."""
    settings = flatten_tables(widened(_config_of(task), factor).to_dict())
    return {key: settings[key] for key in WIDENED_KEYS}


def _config_of(task: str) -> RunConfig:
    return ConfigAlgorithm(AGENT, {}).config(TASKS_BY_NAME[task], seed=0)


def print_rate_scores(task: str, factor: int, budget: int, out: Path) -> None:
    """Print the validation score of a wide training at several multiples of the plain learning rate.

    One shard holds the whole batch here. That is cheaper on one core, and differs only in how advantages are scaled.
    """
    for multiple in RATE_MULTIPLES:
        rate = multiple * _config_of(task).train.learning_rate
        overrides = wide_overrides(task, factor) | {"train.shards": 1, "train.learning_rate": rate}
        folder = out / f"widen{factor}-rate{multiple}"

        (record,) = run_cell(
            AGENT, task, [TUNING_SEED], overrides=overrides, budget=budget, validation=True, out=folder
        )
        print(f"{task}, --widen {factor}, {multiple} times the rate: {record.scores[SYNTHETIC]:.3f}", flush=True)


def store_scores(task: str, way: str, factor: int, n_seeds: int, out: Path, processes: int | None) -> None:
    """Train with `factor` times the benchmark's decisions, and store the test scores."""
    overrides = wide_overrides(task, factor) if way == "wider" else {}
    commit = provenance()["commit"]
    seeds = fresh_seeds(commit, n_seeds)
    records = run_cell(AGENT, task, seeds, overrides=overrides, budget=factor, out=out / way, processes=processes)
    result = {"commit": commit, "scores": {record.seed: record.scores[SYNTHETIC] for record in records}}
    print(f"{task}, {factor} times {way}: {result['scores']}")

    stored = read_json_object(RESULTS_FILE) if RESULTS_FILE.exists() else {}
    stored.setdefault(task, {}).setdefault(way, {})[str(factor)] = result
    write_atomically(RESULTS_FILE, json.dumps(stored, indent=1) + "\n")


def figure() -> Figure:
    """Return a chart for each stored task, with a line for each way of using more decisions."""
    stored = read_json_object(RESULTS_FILE)
    leaderboard = stored_results()
    picture = Figure(figsize=(4 * len(stored), 3.4), layout="constrained")

    for axes, (task, ways) in zip(picture.subplots(ncols=len(stored), squeeze=False)[0], stored.items(), strict=True):
        for way, results in ways.items():
            by_factor = {int(factor): result["scores"] for factor, result in results.items()}
            by_factor[1] = leaderboard.task_scores(AGENT, task)
            scores = {factor: list(by_factor[factor].values()) for factor in sorted(by_factor)}

            colour = f"C{list(LABELS).index(way)}"
            axes.plot(list(scores), list(map(np.mean, scores.values())), color=colour, label=LABELS[way])
            for factor, values in scores.items():
                axes.plot([factor] * len(values), values, ".", color=colour)

        axes.axhline(1, color="grey", linestyle="--", linewidth=1, label="the best heuristic")
        axes.set_xscale("log", base=4)
        axes.xaxis.set_major_formatter("{x:g}")
        axes.set(title=task, xlabel="decisions, in budgets of the benchmark", ylabel="score; each dot is a seed")
        axes.legend(frameon=False)
    return picture


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("what", choices=["time", "rates", *LABELS])
    parser.add_argument("names", nargs="*", help="configs to time, or tasks to train")
    parser.add_argument("--factor", type=int, help="default: 2 for the time, and otherwise 4")
    parser.add_argument("--budget", type=int, help="for `rates`, a shorter training than --factor budgets")
    parser.add_argument("--seeds", type=int, default=3)
    parser.add_argument("--processes", type=int, help="the runs at once")
    parser.add_argument("--out", type=Path, default=Path("out/scaling"), help="the folder of the runs")
    arguments = parser.parse_args()

    if arguments.what == "time":
        for name in arguments.names or TIMED_CONFIGS:
            print_iteration_times(name, arguments.factor or 2)
        return

    factor = arguments.factor or 4
    if arguments.what == "rates":
        for task in arguments.names:
            print_rate_scores(task, factor, arguments.budget or factor, arguments.out)
        return

    for task in arguments.names:
        store_scores(task, arguments.what, factor, arguments.seeds, arguments.out, arguments.processes)
    write_atomically(STORED / "scaling.png", to_png(figure()))


if __name__ == "__main__":
    main()

"""Train and evaluate the default configs and the harder variants, for the README's table and the overview's.

python -m benchmarks.pages.readme_table FOLDER [CONFIG...]

The runs get fresh seeds, and each config takes up to an hour. A run that is already in the folder is not repeated.
With `--agent`, only that agent is measured again.
"""

import argparse
import json
import re
from collections.abc import Iterable
from pathlib import Path
from statistics import fmean
from typing import Any, NamedTuple

import allocenv
from allocenv.agents.config import RunConfig
from allocenv.core.reporting.decimals import format_number
from allocenv.core.reporting.differences import NOT_SIGNIFICANT, format_difference
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.core.reporting.statistics import Interval
from allocenv.evaluation.analysis.summary import best_rule, summarize, values_by_run
from allocenv.evaluation.kinds import PRETRAINED
from allocenv.evaluation.tables.text import markdown_grid
from allocenv.evaluation.tables.trainings import decisions_of
from allocenv.utils.code.provenance import provenance
from allocenv.utils.files.io import read_json_object, write_atomically
from benchmarks.leaderboard.cells import fresh_seeds
from benchmarks.pages.basis import record_basis
from benchmarks.pages.marks import STORED
from benchmarks.pages.trainings import N_SEEDS, RIVALS, SB3, TWO_STAGE, training_of

FIGURES_FILE = STORED / "readme.json"
MAX_TIE = 0.01  # a difference is a tie only if its interval rules out this share of the heuristic's result


class ShownProblem(NamedTuple):
    """How the README names a problem and rounds its objective."""

    title: str
    objective: str
    decimals: int


PROBLEMS = {
    "vm": ShownProblem("VMs", "fragment rate", 3),
    "storage": ShownProblem("storage", "relative latency", 2),
    "task": ShownProblem("tasks", "net value", 1),
    "budget": ShownProblem("budget", "value per unit of tokens", 2),
}


def stored_figures() -> dict[str, Any]:
    """Return the figures of each config that has been measured."""
    stored = read_json_object(FIGURES_FILE)
    return {config: stored[config] for config in RIVALS if config in stored}


def measure(name: str, agents: Iterable[str], folder: Path, processes: int | None) -> dict[str, Any]:
    """Train all seeds of the agents on a config's problem, and return the figures of their evaluation."""
    commit = provenance()["commit"]
    (first_seed,) = fresh_seeds(commit, 1)

    runs, commands = {}, {}
    for agent in agents:
        training = training_of(name, agent)
        options = {"steps": training.steps, "seed": first_seed, "seeds": N_SEEDS[agent], "processes": processes}
        result = allocenv.train(training.config, overrides=training.overrides, **options, out=folder)
        runs[agent] = [run.folder for run in result.runs]
        commands[agent] = training.command(first_seed, N_SEEDS[agent])

    config = RunConfig.load(name)
    results = allocenv.evaluate(config.problem, runs, params=config.params, processes=processes)
    natural = results.objective_label.natural
    return {
        "n_instances": len(results.labels),
        "higher_is_better": results.higher_is_better,
        "naive": results.naive,
        "heuristic": best_rule(results),
        "runs": {
            agent: {"commit": commit, "command": command, "decisions": decisions_of(results, agent)}
            for agent, command in commands.items()
        },
        "objectives": {
            method: natural(values_by_run(results, method).mean(axis=(1, 2))).tolist() for method in results.methods
        },
        "differences": {summary.method: [*summary.difference] for summary in summarize(results)},
        "verdicts": {summary.method: summary.verdict for summary in summarize(results)},
    }


def with_agent_measured(figures: dict[str, Any], agent: str, new_figures: dict[str, Any]) -> dict[str, Any]:
    """Return a config's figures, with those of one agent and of the pretrained one taken from a new measurement."""
    return figures | {
        key: figures[key] | {name: value for name, value in new_figures[key].items() if name in (agent, PRETRAINED)}
        for key in ("runs", "objectives", "differences", "verdicts")
    }


def difference_or_tie(difference: Interval, heuristic_cost: float) -> str:
    """Return a difference of costs as `format_difference` does, or `tie`. Too little data is not a tie."""
    text = format_difference(difference, heuristic_cost)
    is_small = max(-difference.low, difference.high) <= MAX_TIE * abs(heuristic_cost)
    return "tie" if is_small and text.endswith(NOT_SIGNIFICANT) else text


def short_table() -> str:
    """Return a table with a row for each problem. A significant lead is bold, and any other difference has a word."""
    stored = stored_figures()

    rows = []
    for problem, shown in PROBLEMS.items():
        figures = stored[problem]
        title = f"{shown.title}: {shown.objective} {label_of(figures).arrow}"

        methods = (figures["naive"], figures["heuristic"], SB3, TWO_STAGE)
        means = [format_number(fmean(figures["objectives"][method]), shown.decimals) for method in methods]
        rows.append([title, *means, difference_or_tie(*difference_of(figures, TWO_STAGE))])

    table = markdown_grid(["problem and objective", "naive", "heuristic", "SB3", "two-stage", "vs. heuristic"], rows)
    return re.sub(r"(\S+%) (± \S+) better \|", r"**\1** \2 |", table) + "\n"


def label_of(figures: dict[str, Any]) -> ObjectiveLabel:
    """Return the direction of a config's objective."""
    return ObjectiveLabel(higher_is_better=figures["higher_is_better"])


def difference_of(figures: dict[str, Any], method: str) -> tuple[Interval, float]:
    """Return a method's cost minus the best heuristic's, and the latter."""
    heuristic_cost = label_of(figures).natural(fmean(figures["objectives"][figures["heuristic"]]))
    return Interval(*figures["differences"][method]), heuristic_cost


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path, help="the folder of the runs")
    parser.add_argument("configs", nargs="*", choices=RIVALS, help="default: all")
    parser.add_argument("--processes", type=int, help="the runs at once")
    parser.add_argument("--agent", choices=N_SEEDS, help="default: all")
    arguments = parser.parse_args()

    agent, configs = arguments.agent, arguments.configs or RIVALS
    if agent and (unmeasured := [config for config in configs if config not in stored_figures()]):
        parser.error(f"--agent needs earlier figures, so measure {unmeasured[0]} without it first")

    for config in configs:
        figures = measure(config, [agent] if agent else N_SEEDS, arguments.folder, arguments.processes)
        if agent:
            figures = with_agent_measured(stored_figures()[config], agent, figures)
        else:
            record_basis(f"readme/{config}", RunConfig.load(config).problem_name)
        write_atomically(FIGURES_FILE, json.dumps(stored_figures() | {config: figures}, indent=1) + "\n")


if __name__ == "__main__":
    main()

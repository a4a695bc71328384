"""Train and evaluate the default configs, for the README's table. All problems take over an hour.

python -m benchmarks.pages.readme_table FOLDER [PROBLEM...]

The runs have the default configs and fresh seeds, but MaskablePPO gets at least as many decisions as our agent.
A run that is already in the folder is not repeated.
With `--agent`, only that agent is measured again.
"""

import argparse
import json
import re
from pathlib import Path
from statistics import fmean
from typing import Any, NamedTuple

import allocenv
from allocenv.agents.config import RunConfig
from allocenv.agents.files.model_cards import model_cards
from allocenv.agents.registry import agent_class
from allocenv.core.reporting.decimals import format_number
from allocenv.core.reporting.differences import NOT_SIGNIFICANT, format_difference
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.core.reporting.statistics import Interval
from allocenv.evaluation.analysis.summary import best_rule, summarize, values_by_run
from allocenv.evaluation.tables.text import markdown_grid
from allocenv.evaluation.tables.trainings import decisions_of
from allocenv.utils.code.provenance import provenance
from allocenv.utils.files.io import write_atomically
from benchmarks.leaderboard.cells import fresh_seeds
from benchmarks.pages.basis import record_basis
from benchmarks.pages.marks import STORED

FIGURES_FILE = STORED / "readme.json"
N_SEEDS = {"two_stage": 5, "maskable_ppo": 3}
MAX_TIE = 0.01  # a difference is a tie only if its interval rules out this share of the heuristic's result


class ShownProblem(NamedTuple):
    """How the tables name a problem and round its objective."""

    title: str
    objective: str
    decimals: int


PROBLEMS = {
    "vm": ShownProblem("VMs", "fragment rate", 3),
    "storage": ShownProblem("storage", "relative latency", 2),
    "task": ShownProblem("tasks", "net value", 1),
    "budget": ShownProblem("budget", "value per unit of tokens", 2),
}


def longer_training(problem: str, agent: str) -> int | None:
    """Return the decisions of our agent's default config if this agent's has fewer, and otherwise None."""

    def decisions(name: str) -> int:
        config = RunConfig.load(f"{problem}/{name}")
        return agent_class(name).step_unit(config.make_problem()).count(config.train.total_steps)

    return decisions("two_stage") if decisions(agent) < decisions("two_stage") else None


def measure(
    problem: str, n_seeds_by_agent: dict[str, int], first_seed: int, folder: Path, processes: int | None
) -> dict[str, Any]:
    """Train all seeds of the agents, and return the figures of their evaluation."""
    runs = {}
    for agent, n_seeds in n_seeds_by_agent.items():
        options = {"steps": longer_training(problem, agent), "seed": first_seed, "seeds": n_seeds}
        result = allocenv.train(f"{problem}/{agent}", **options, out=folder, processes=processes)
        runs[agent] = [run.folder for run in result.runs]

    results = allocenv.evaluate(problem, runs, processes=processes)
    natural = results.objective_label.natural
    return {
        "commit": provenance()["commit"],
        "first_seed": first_seed,
        "n_instances": len(results.labels),
        "higher_is_better": results.higher_is_better,
        "naive": results.naive,
        "heuristic": best_rule(results),
        "objectives": {
            method: natural(values_by_run(results, method).mean(axis=(1, 2))).tolist() for method in results.methods
        },
        "decisions": {agent: decisions_of(results, agent) for agent in runs},
        "differences": {summary.method: [*summary.difference] for summary in summarize(results)},
        "verdicts": {summary.method: summary.verdict for summary in summarize(results)},
    }


def with_agent_measured(figures: dict[str, Any], agent: str, new_figures: dict[str, Any]) -> dict[str, Any]:
    """Return a problem's figures, with those of one agent and of the pretrained one taken from a new measurement."""
    by_method = {
        key: figures[key] | {name: value for name, value in new_figures[key].items() if name in (agent, "pretrained")}
        for key in ("objectives", "decisions", "differences", "verdicts")
    }
    origin = {f"{key} of {agent}": new_figures[key] for key in ("commit", "first_seed")}
    return figures | by_method | origin


def difference_or_tie(difference: Interval, heuristic_cost: float) -> str:
    """Return a difference of costs as `format_difference` does, or `tie`. Too little data is not a tie."""
    text = format_difference(difference, heuristic_cost)
    is_small = max(-difference.low, difference.high) <= MAX_TIE * abs(heuristic_cost)
    return "tie" if is_small and text.endswith(NOT_SIGNIFICANT) else text


def short_table() -> str:
    """Return a table with a row for each problem. A significant lead is bold, and any other difference has a word."""
    stored = json.loads(FIGURES_FILE.read_text(encoding="utf-8"))

    rows = []
    for problem, shown in PROBLEMS.items():
        figures = stored[problem]
        title = f"{shown.title}: {shown.objective} {_label(figures).arrow}"

        methods = (figures["naive"], figures["heuristic"], "maskable_ppo", "two_stage")
        means = [format_number(fmean(figures["objectives"][method]), shown.decimals) for method in methods]
        rows.append([title, *means, difference_or_tie(*_difference(figures, "two_stage"))])

    table = markdown_grid(["problem and objective", "naive", "heuristic", "SB3", "two-stage", "vs. heuristic"], rows)
    return re.sub(r"(\S+%) (± \S+) better \|", r"**\1** \2 |", table) + "\n"


def long_table() -> str:
    """Return what the README leaves out, with a row for each problem and agent, and the commands that repeat it."""
    stored = json.loads(FIGURES_FILE.read_text(encoding="utf-8"))
    cards = model_cards()

    rows, commands = [], []
    for problem, shown in PROBLEMS.items():
        figures = stored[problem]
        title = f"{problem}: {figures['heuristic']}"
        decisions = figures["decisions"] | {"pretrained": cards[f"{problem}_two_stage"]["validation"]["decisions"]}

        for agent in (*N_SEEDS, "pretrained"):
            difference = format_difference(*_difference(figures, agent))
            rows.append([title, agent, f"{decisions[agent]:,.0f}", _range(figures, agent, shown.decimals), difference])
            title = ""

        for agent, n_seeds in N_SEEDS.items():
            seed = figures.get(f"first_seed of {agent}", figures["first_seed"])
            steps = longer_training(problem, agent)
            length = f" --steps {steps}" if steps and decisions[agent] >= steps else ""
            commands.append(f"allocenv train {problem}/{agent} --seed {seed} --seeds {n_seeds}{length}")

    table = markdown_grid(["problem: its heuristic", "agent", "decisions", "objective", "vs. heuristic"], rows)
    return "\n".join([table, "", "```sh", *commands, "allocenv evaluate runs", "```", ""])


def _label(figures: dict[str, Any]) -> ObjectiveLabel:
    return ObjectiveLabel(higher_is_better=figures["higher_is_better"])


def _cost(figures: dict[str, Any], method: str) -> float:
    return _label(figures).natural(fmean(figures["objectives"][method]))


def _difference(figures: dict[str, Any], method: str) -> tuple[Interval, float]:
    """Return a method's cost minus the best heuristic's, and the latter."""
    return Interval(*figures["differences"][method]), _cost(figures, figures["heuristic"])


def _range(figures: dict[str, Any], method: str, decimals: int) -> str:
    values = figures["objectives"][method]
    return " to ".join(dict.fromkeys(format_number(end(values), decimals) for end in (min, max)))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path, help="the folder of the runs")
    parser.add_argument("problems", nargs="*", metavar="PROBLEM", help=f"default: {', '.join(PROBLEMS)}")
    parser.add_argument("--processes", type=int, help="the runs at once")
    parser.add_argument("--agent", choices=N_SEEDS, help="default: both")
    arguments = parser.parse_args()

    (first_seed,) = fresh_seeds(provenance()["commit"], 1)
    for problem in arguments.problems or PROBLEMS:
        stored = json.loads(FIGURES_FILE.read_text(encoding="utf-8")) if FIGURES_FILE.exists() else {}
        if agent := arguments.agent:
            new_figures = measure(problem, {agent: N_SEEDS[agent]}, first_seed, arguments.folder, arguments.processes)
            figures = with_agent_measured(stored[problem], agent, new_figures)
        else:
            figures = measure(problem, N_SEEDS, first_seed, arguments.folder, arguments.processes)
            record_basis(f"readme/{problem}", problem)
        write_atomically(FIGURES_FILE, json.dumps(stored | {problem: figures}, indent=1) + "\n")


if __name__ == "__main__":
    main()

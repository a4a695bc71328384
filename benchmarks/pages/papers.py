"""Write the README's table of what became of the four papers' claims.

python -m benchmarks.pages.papers          # write it from the stored figures
python -m benchmarks.pages.papers --rerun  # first evaluate the task agents again; this needs the real data

The other rows read the figures of other tables. Where a sentence gives a verdict, an assertion checks it.
"""

import argparse
import json
from typing import NamedTuple

import numpy as np

import allocenv
from allocenv.core.reporting.statistics import difference_interval
from allocenv.evaluation.analysis.summary import summarize
from allocenv.evaluation.files.result_files import read_results
from allocenv.evaluation.results import Results
from allocenv.utils.files.io import write_atomically
from benchmarks.pages import knapsack_claim, online_agents
from benchmarks.pages.marks import ROOT, STORED, replace_table
from benchmarks.smollm import report as smollm
from benchmarks.smollm.runs import MAIN_RATE, STORED_RUNS, read_runs

FIGURES_FILE = STORED / "task_paper.json"
HEADERS = ("", "the paper claims", "our rebuild, in its setting", "with our changes")


class Row(NamedTuple):
    """The papers behind one problem, and a sentence for each of the other `HEADERS`."""

    papers: str
    claim: str
    rebuild: str
    changed: str


def measure_task_agents() -> dict[str, float]:
    """Return the net values on the task paper's published instance."""
    agents = {name: name for name in ("task_preassign_sac", "task_preassign")}
    published = allocenv.evaluate("task", agents, against="round_genetic", instances="published", mode="paper")
    return _mean_objectives(published)


def table() -> str:
    """Return the table of the stored figures."""
    rows = [HEADERS, ["---"] * len(HEADERS), _vm_row(), _storage_row(), _task_row(), _budget_row()]
    return "".join(f"| {' | '.join(cells)} |\n" for cells in rows)


def _vm_row() -> Row:
    rates = _mean_objectives(read_results(STORED / "vm-instances"))
    assert rates["vmr2l"] < 1.01 * rates["exact"]

    return Row(
        "[VMR2L](https://arxiv.org/abs/2505.17359)",
        "Its plans are nearly optimal.",
        f"With our features, its fragment rate is {rates['vmr2l']:.3f}, and the optimum {rates['exact']:.3f}.",
        f"A graph network reaches {rates['two_stage']:.3f} on unseen VM sizes.",
    )


def _storage_row() -> Row:
    for agent in ("sibyl", "harmonia"):  # each has a setting of the same name
        assert online_agents.ratio(agent, agent, "cde").high > 1
    over_cde = online_agents.ratio("harmonia", "page_value", "cde")
    over_heat = online_agents.ratio("harmonia", "page_value", "heat")
    assert over_heat.low < 1 < over_heat.high
    untrained = online_agents.ratio("harmonia", "page_value untrained", "cde")

    return Row(
        "[Sibyl](https://arxiv.org/abs/2205.07394), [Harmonia](https://arxiv.org/abs/2503.20507)",
        "They beat heuristics such as CDE.",
        "Neither beats CDE significantly, given free evictions (Sibyl) or idle time (Harmonia).",
        "[Predicting each page's next use](docs/results/storage.md#agents-that-learn-online) cuts CDE's latency "
        f"by {1 - over_cde.mean:.0%} given idle time ({1 - untrained.mean:.0%} untrained), as our heuristic does.",
    )


def _task_row() -> Row:
    earned = json.loads(FIGURES_FILE.read_text(encoding="utf-8"))
    assert earned["task_preassign_sac"] < earned["round_genetic"]
    tested = _mean_objectives(read_results(STORED / "task-members"))
    lead = tested["preassign"] / tested["round_genetic"] - 1

    return Row(
        "[Task allocation](https://arxiv.org/abs/2407.00496)",
        "It beats a genetic algorithm.",
        "Trained as in the paper, it loses on the published instance: "
        f"{earned['task_preassign_sac']:.1f} against {earned['round_genetic']:.1f}.",
        "With [REINFORCE, richer inputs and learning to wait](docs/results/task.md#the-pre-assign-agent), "
        f"it earns {earned['task_preassign']:.1f} there, and leads by {lead:.0%} on our test set.",
    )


def _budget_row() -> Row:
    gains = [
        np.mean(figures["knapsack_rl"]["effective_gradients"]) / np.mean(figures["equal_8"]["effective_gradients"]) - 1
        for figures in knapsack_claim.stored_figures().values()
    ]

    accuracy = smollm.ACCURACIES["mean greedy"]
    all_methods = smollm.Comparison(read_runs(STORED_RUNS), MAIN_RATE)
    assert all_methods.values("knapsack_rl", accuracy).mean() <= all_methods.values("equal_8", accuracy).mean()

    equal_groups, retry = (smollm.retry_comparison().values(method, accuracy) for method in ("equal_3", "retry"))
    points = difference_interval(100 * (retry - equal_groups))
    assert points.low > 0

    return Row(
        "[Knapsack RL](https://arxiv.org/abs/2509.25849)",
        "It yields 20–40% more useful rollouts, and higher accuracy.",
        f"It yields {100 * min(gains):.0f}–{max(gains):.0%} more in simulation, but raised no accuracy.",
        "[Retrying failed prompts](docs/results/budget.md#training-a-pretrained-model) beats equal groups by "
        f"{points.mean:.1f} ± {points.margin:.1f} points of accuracy during training.",
    )


def _mean_objectives(results: Results) -> dict[str, float]:
    return {summary.method: results.objective_label.natural(summary.objective.mean) for summary in summarize(results)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rerun", action="store_true", help="evaluate the task agents again")

    if parser.parse_args().rerun:
        write_atomically(FIGURES_FILE, json.dumps(measure_task_agents(), indent=1) + "\n")
    replace_table(ROOT / "README.md", "papers", table())


if __name__ == "__main__":
    main()

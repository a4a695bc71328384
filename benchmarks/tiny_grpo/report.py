"""Print the tables and draw the figure of the tiny model, from the runs that `run.py` has stored.

python -m benchmarks.tiny_grpo.report
"""

from collections import defaultdict
from collections.abc import Sequence
from itertools import compress, groupby
from typing import NamedTuple

import numpy as np
from scipy.stats import spearmanr

from allocenv.core import Array
from allocenv.core.reporting.charts import COLOURS, panels
from allocenv.core.reporting.statistics import margin_of_error
from allocenv.problems.budget.reward import DEFAULT_REPEAT_DISCOUNT, DEFAULT_SATURATION, first_value, freshness
from allocenv.utils.display.plotting import to_png
from allocenv.utils.files.io import write_atomically
from benchmarks.pages.marks import ROOT
from benchmarks.tiny_grpo.arithmetic import KINDS
from benchmarks.tiny_grpo.grpo import ONE_EPOCH, POOL, ROLLOUTS_PER_STEP, SMALL_POOL, Outcome, Run
from benchmarks.tiny_grpo.run import FIRST_TUNING_SEED, MEASURES, STORED_RUNS, has_all_measures, read_runs

FIGURE = ROOT / "docs" / "pictures" / "tiny_grpo.png"

ALLOCATOR = "allocator"
SETTING_NAMES = {POOL: "8,192 prompts", SMALL_POOL: "1,024 prompts", ONE_EPOCH: "one epoch"}
MAIN_STEPS = {POOL: 400, ONE_EPOCH: 200}  # the allocator's budget, with which the other methods are compared
MIN_SEEDS = 3  # for the tables of sampled accuracy, which have intervals
START_NAMES = ("first", "second")


class Result(NamedTuple):
    """The runs of one method with one budget, one per seed."""

    setting: str
    method: str
    steps: int
    learning_rate: float
    outcomes: list[Outcome]

    @property
    def accuracies(self) -> Array:
        """The sampled accuracy of each seed on each kind of question, in percent."""
        return 100 * np.array([outcome["accuracy"] for outcome in self.outcomes])

    @property
    def accuracy(self) -> float:
        """The mean sampled accuracy, in percent."""
        return float(self.accuracies.mean())

    def mean(self, name: str) -> float:
        """Return the mean over the seeds of what a run has spent: `rollouts`, `tokens` or `cpu_seconds`."""
        return float(np.mean([np.sum(outcome[name]) for outcome in self.outcomes]))


def of_first_start(runs: dict[Run, Outcome]) -> dict[Run, Outcome]:
    """Return the runs from the first supervised start."""
    return {run: outcome for run, outcome in runs.items() if run.start == 0}


def averaged_results(runs: dict[Run, Outcome]) -> list[Result]:
    """Return the results on the test questions that have enough seeds, by setting, method and budget.

    Of a method's learning rates, the one with the most seeds counts. The small pool has a table of its own.
    """
    outcomes = defaultdict(list)
    for run, outcome in sorted(runs.items(), key=lambda item: (item[0].setting != POOL, item[0])):
        if run.seed < FIRST_TUNING_SEED and run.setting != SMALL_POOL:
            outcomes[run.setting, run.method, run.steps, run.learning_rate].append(outcome)

    results = [Result(*key, of_seeds) for key, of_seeds in outcomes.items() if len(of_seeds) >= MIN_SEEDS]
    by_budget = groupby(results, key=lambda result: (result.setting, result.method, result.steps))
    return [max(of_rates, key=lambda result: len(result.outcomes)) for _, of_rates in by_budget]


def start_of(runs: dict[Run, Outcome]) -> Result:
    """Return the supervised start, which is a run of no steps."""
    return Result(POOL, "start", 0, 0.0, [outcome for run, outcome in runs.items() if run.steps == 0])


def tables(runs: dict[Run, Outcome]) -> list[str]:
    """Return the tables of docs/results/budget.md."""
    measures_table = _measures_table({run: runs[run] for run in runs if run.setting != SMALL_POOL})
    runs = of_first_start(runs)
    results = averaged_results(runs)
    return [
        measures_table,
        _savings_table(results),
        _accuracy_table(results),
        _sources_table(start_of(runs), results),
        _learning_rates_table(runs),
        _measures_table({run: runs[run] for run in runs if run.setting == SMALL_POOL}),
        _correlation_table(runs),
    ]


def _measures_table(runs: dict[Run, Outcome]) -> str:
    """Show the runs on the test questions that have all three measures, however few their seeds."""
    outcomes = defaultdict(list)
    for run, outcome in runs.items():
        if run.seed < FIRST_TUNING_SEED and has_all_measures(outcome):
            outcomes[run.setting, run.start, run.steps, run.method, run.learning_rate].append(outcome)

    rows = []
    for (setting, start, steps, method, learning_rate), of_seeds in sorted(outcomes.items()):
        data = START_NAMES[start] if setting == POOL else f"{START_NAMES[start]}, {SETTING_NAMES[setting]}"
        training = (f"`{method}`", f"{steps * ROLLOUTS_PER_STEP:,}", f"{learning_rate:g}", len(of_seeds))
        cells = [_mean_and_margin([_percent(outcome, measure) for outcome in of_seeds]) for measure in MEASURES]
        rows.append((data, *(training if steps else ("before GRPO", 0, "", "")), *cells))
    return _markdown(("start", "method", "rollouts", "rate", "seeds", *MEASURES.values()), rows, n_text_columns=2)


def _percent(outcome: Outcome, measure: str) -> float:
    return 100 * float(np.mean(outcome[measure]))


def _mean_and_margin(values: Sequence[float]) -> str:
    """Return the mean of some seeds and, if there are several, half its 95% interval."""
    mean = f"{np.mean(values):.1f}"
    return mean if len(values) == 1 else f"{mean} ± {margin_of_error(np.array(values)):.1f}"


def _accuracy_table(results: Sequence[Result]) -> str:
    rows = [
        (
            SETTING_NAMES[result.setting],
            f"`{result.method}`",
            f"{result.steps * ROLLOUTS_PER_STEP:,}",
            f"{result.learning_rate:g}",
            len(result.outcomes),
            f"{result.accuracy:.1f} ± {margin_of_error(result.accuracies.mean(axis=1)):.1f}",
            f"{result.mean('cpu_seconds'):.0f}",
        )
        for result in results
    ]
    return _markdown(
        ("data", "method", "rollouts", "learning rate", "seeds", "sampled %", "CPU s"), rows, n_text_columns=2
    )


def _savings_table(results: Sequence[Result]) -> str:
    rows = []
    for target in results:
        if target.method != ALLOCATOR or target.steps != MAIN_STEPS[target.setting]:
            continue

        for method in ("equal_8", "equal_4"):
            curve = [result for result in results if (result.setting, result.method) == (target.setting, method)]
            if curve:
                factors = [_cost_factor(curve, target, cost) for cost in ("rollouts", "tokens", "cpu_seconds")]
                rows.append((SETTING_NAMES[target.setting], f"`{method}`", *factors))
    return _markdown(("data", "method", "rollouts", "generated tokens", "CPU time"), rows, n_text_columns=2)


def _cost_factor(curve: Sequence[Result], target: Result, cost: str) -> str:
    """Return how many times the target's cost a method needs for its accuracy. Nothing is extrapolated."""
    factors = np.array([result.mean(cost) for result in curve]) / target.mean(cost)
    accuracies = np.maximum.accumulate([result.accuracy for result in curve])

    if target.accuracy > accuracies[-1]:
        return f"over {factors[-1]:.2f} x"
    if target.accuracy < accuracies[0]:
        return f"under {factors[0]:.2f} x"
    return f"{np.exp(np.interp(target.accuracy, accuracies, np.log(factors))):.2f} x"


def _sources_table(start: Result, results: Sequence[Result]) -> str:
    def cells(result: Result) -> list[str]:
        return [f"{accuracy:.1f}" for accuracy in result.accuracies.mean(axis=0)]

    rows = [("", "at the start", "0", *cells(start))]
    for result in results:
        rollouts = f"{result.steps * ROLLOUTS_PER_STEP:,}"
        rows.append((SETTING_NAMES[result.setting], f"`{result.method}`", rollouts, *cells(result)))
    return _markdown(("data", "method", "rollouts", *(f"`{kind}`" for kind in KINDS)), rows, n_text_columns=2)


def _learning_rates_table(runs: dict[Run, Outcome]) -> str:
    accuracies: dict[tuple[str, str], dict[float, str]] = defaultdict(dict)
    for run, outcome in sorted(runs.items()):
        if run.seed == FIRST_TUNING_SEED:
            cell = " / ".join(f"{_percent(outcome, measure):.1f}" for measure in MEASURES if measure in outcome)
            accuracies[SETTING_NAMES[run.setting], f"`{run.method}`"][run.learning_rate] = cell

    rates = sorted({rate for by_rate in accuracies.values() for rate in by_rate})
    rows = [(*names, *(by_rate.get(rate, "") for rate in rates)) for names, by_rate in accuracies.items()]
    return _markdown(("data", "method", *(f"{rate:g}" for rate in rates)), sorted(rows), n_text_columns=2)


def _correlation_table(runs: dict[Run, Outcome]) -> str:
    """Correlate accuracy with two sums over a run's groups."""
    trained = {run: outcome for run, outcome in runs.items() if run.seed < FIRST_TUNING_SEED and run.steps > 0}
    subsets = {"all": list(trained.values())}
    for setting, steps in MAIN_STEPS.items():
        outcomes = [outcome for run, outcome in trained.items() if (run.setting, run.steps) == (setting, steps)]
        subsets[f"{SETTING_NAMES[setting]}, {steps * ROLLOUTS_PER_STEP:,} rollouts"] = outcomes

    rows = []
    for name, outcomes in subsets.items():
        accuracies = [np.mean(outcome["accuracy"]) for outcome in outcomes]
        correlations = [
            spearmanr([measure(outcome) for outcome in outcomes], accuracies).statistic
            for measure in (total_value, _effective_gradients)
        ]
        rows.append((name, len(outcomes), *(f"{correlation:+.2f}" for correlation in correlations)))
    return _markdown(("runs", "number", "the value", "effective gradients"), rows, n_text_columns=1)


def total_value(outcome: Outcome) -> float:
    """Return the sum of the environment's values over the groups of a run."""
    return sum(
        count * first_value(DEFAULT_SATURATION, n_correct, size) * freshness(DEFAULT_REPEAT_DISCOUNT, n_earlier)
        for size, n_correct, n_earlier, count in outcome["mixed_groups"]
    )


def _effective_gradients(outcome: Outcome) -> int:
    return sum(count * size for size, _, _, count in outcome["mixed_groups"])


def _markdown(headers: Sequence[str], rows: Sequence[Sequence[object]], n_text_columns: int) -> str:
    """Return a Markdown table, without the columns whose filled cells are all the same."""
    alignments = ["---"] * n_text_columns + ["---:"] * (len(headers) - n_text_columns)
    varies = [len(set(column) - {""}) > 1 for column in zip(*rows, strict=True)]

    lines = [compress(cells, varies) for cells in (headers, alignments, *rows)]
    return "".join(f"| {' | '.join(map(str, cells))} |\n" for cells in lines)


def draw(runs: dict[Run, Outcome]) -> None:
    """Draw the sampled accuracy against rollouts and against CPU time. Each marker is the end of separate runs."""
    start = start_of(runs)
    curves = defaultdict(lambda: [start])
    for result in averaged_results(runs):
        curves[result.setting, result.method].append(result)
    methods = sorted({method for _, method in curves})

    figure, charts = panels("GRPO on a tiny transformer: sampled accuracy on unseen questions, means over seeds", 2)
    for axes, cost, label in zip(charts, ("rollouts", "cpu_seconds"), ("rollouts", "CPU seconds"), strict=True):
        for (setting, method), curve in curves.items():
            axes.plot(
                [result.mean(cost) for result in curve],
                [result.accuracy for result in curve],
                "o-" if setting == POOL else "s--",
                color=COLOURS[methods.index(method)],
                label=f"{method}, {SETTING_NAMES[setting]}",
            )
        axes.set(xlabel=label, ylabel="sampled accuracy (%)")
        axes.xaxis.set_major_formatter("{x:,.0f}")

    charts[0].legend(frameon=False, fontsize=8)
    write_atomically(FIGURE, to_png(figure))


def main() -> None:
    runs = read_runs(STORED_RUNS)
    for table in tables(runs):
        print(table)
    draw(of_first_start(runs))


if __name__ == "__main__":
    main()

"""Compare the gains that `budget/rounds` simulates with those of the stored runs on SmolLM2.

python -m benchmarks.smollm.forecast            # draw the picture from the stored figures
python -m benchmarks.smollm.forecast --rerun    # simulate again first, in about a minute
"""

import argparse
import json
from typing import NamedTuple

import numpy as np
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from scipy.stats import spearmanr

import allocenv
from allocenv.core.reporting.charts import DARK, DECIDED, NEUTRAL
from allocenv.core.reporting.statistics import Interval, difference_interval
from allocenv.evaluation.tables.text import markdown_grid
from allocenv.utils.display.plotting import to_png
from allocenv.utils.files.io import write_atomically
from benchmarks.pages.basis import record_basis
from benchmarks.pages.marks import ROOT, STORED
from benchmarks.smollm.report import REFERENCE, Comparison
from benchmarks.smollm.runs import DELETED_METHODS, MAIN_RATE, METHODS_BY_RATE, STORED_RUNS, read_runs
from benchmarks.smollm.samplers import RetryOneSource
from benchmarks.smollm.trials import FORECASTS, N_FORECAST_INSTANCES

SIMULATED_FILE = STORED / "simulated_gains.json"
PICTURE = ROOT / "docs" / "pictures" / "budget_forecast.png"

N_INSTANCES = 100
METHODS = [method for method in METHODS_BY_RATE[MAIN_RATE] if method not in DELETED_METHODS]

#: In points, for the labels that would otherwise overlap
LABEL_OFFSETS = {
    **dict.fromkeys(("equal_3", "gvm", "oracle_rates", "DigIntoFailures", "FilterOnce"), (-7, 4)),
    **dict.fromkeys(("FixedQuarter", "DigIntoSolved", "mopps", "SkipFailed"), (-5, -13)),
    **dict.fromkeys(("PilotCommit", "WorstSources"), (-6, 1)),
    **dict.fromkeys(("rounds", "greso", "RestSolved", "FavourFailed"), (6, -9)),
    "DigIntoMixed": (6, 2),
    "retry_one_source": (-7, 2),
    "UncertainWithReplay": (-5, 12),
    "knapsack_rl": (7, 0),
}
USUAL_LABEL_OFFSET = (6, 4)


class Gains(NamedTuple):
    """A method's lead over `REFERENCE`, in points of accuracy averaged over the run."""

    simulated: Interval
    real: Interval


def simulate(n_instances: int = N_INSTANCES) -> dict[str, list[float]]:
    """Return each method's objective on each test instance of `budget/rounds`, in points."""
    agents = {"retry_one_source": RetryOneSource}
    baselines = [method for method in METHODS if method not in agents]
    rows = allocenv.evaluate("budget/rounds", agents, against=baselines, limit=n_instances).rows
    return {method: [round(-row.objective, 4) for row in rows if row.method == method] for method in METHODS}


def stored_simulation() -> dict[str, list[float]]:
    """Return what `simulate` gave."""
    objectives: dict[str, list[float]] = json.loads(SIMULATED_FILE.read_text("utf-8"))
    return objectives


def real_comparison() -> Comparison:
    """Return the real runs of all methods."""
    return Comparison(read_runs(STORED_RUNS), MAIN_RATE, METHODS)


def stored_gains() -> dict[str, Gains]:
    """Return the gains of each method, `REFERENCE` included, with the highest simulated one first."""
    objectives = stored_simulation()
    comparison = real_comparison()
    return {
        method: Gains(difference_interval(np.subtract(values, objectives[REFERENCE])), comparison.gain(method))
        for method, values in sorted(objectives.items(), key=lambda item: -np.mean(item[1]))
    }


def rank_correlation(gains: dict[str, Gains]) -> float:
    """Return Spearman's correlation between the methods' simulated and real gains."""
    return float(spearmanr([(gain.simulated.mean, gain.real.mean) for gain in gains.values()]).statistic)


def real_gain(sampler: type) -> tuple[Interval, int]:
    """Return the gain on SmolLM2 of one of the `FORECASTS`, and its number of seeds."""
    method = f"{sampler.__module__}:{sampler.__name__}"
    comparison = Comparison(read_runs(STORED_RUNS), MAIN_RATE, (method, REFERENCE))
    return comparison.gain(method), len(comparison.seeds)


def forecast_table() -> str:
    """Return the Markdown table that scores the forecasts beside a constant one, with its footer."""
    real = np.array([real_gain(sampler)[0].mean for sampler in FORECASTS])
    forecasts = {
        "the simulation": np.array([forecast.points for forecast in FORECASTS.values()]),
        "always the median real loss": np.full(len(real), np.median(real)),
    }

    rows = [
        [name, f"{(points * real > 0).sum()} of {len(real)}", f"{np.abs(points - real).mean():.1f}"]
        for name, points in forecasts.items()
    ]
    footer = (
        f"`python -m benchmarks.smollm.forecast`; gains over `{REFERENCE}` in mean greedy accuracy. The forecasts are "
        f"means of {N_FORECAST_INSTANCES} simulated runs, and the median is known only in hindsight."
    )
    return f"{markdown_grid(['forecast', 'right signs', 'mean error in points'], rows)}\n\n{footer}\n"


def picture() -> Figure:
    """Plot the real gains against the simulated ones, for the forecasts and for the fit."""
    figure = Figure(figsize=(11, 5.2), layout="constrained")
    forecast_axes, fit_axes = figure.subplots(1, 2)

    forecast_axes.set_title("Forecast before any real run")
    for sampler, forecast in FORECASTS.items():
        _draw_method(forecast_axes, sampler.__name__, forecast.points, real_gain(sampler)[0], DECIDED)

    fit_axes.set_title("Known when the simulated model was designed")
    for method, gain in stored_gains().items():
        _draw_method(fit_axes, method, gain.simulated.mean, gain.real, DARK)

    for axes in (forecast_axes, fit_axes):
        axes.axline((0, 0), slope=1, color=NEUTRAL, linestyle="--", linewidth=1, label="real gain = simulated gain")
        axes.margins(x=0.2)
        axes.spines[["top", "right"]].set_visible(False)
    forecast_axes.legend(frameon=False, loc="upper left", fontsize=9)
    forecast_axes.set_ylabel("measured on SmolLM2-135M, with 95% intervals")
    figure.supxlabel("simulated in budget/rounds (points of accuracy over groups of 3)", fontsize="medium")
    return figure


def _draw_method(axes: Axes, method: str, simulated: float, real: Interval, color: str) -> None:
    axes.errorbar(simulated, real.mean, yerr=real.margin, elinewidth=0.6, marker="o", markersize=5, color=color)

    offset = LABEL_OFFSETS.get(method, USUAL_LABEL_OFFSET)
    alignment = "left" if offset[0] > 0 else "right"
    axes.annotate(method, (simulated, real.mean), offset, textcoords="offset points", ha=alignment, fontsize=8)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rerun", action="store_true", help="simulate again, and store the figures")
    if parser.parse_args().rerun:
        write_atomically(SIMULATED_FILE, json.dumps(simulate()) + "\n")
        record_basis("simulated_gains", "budget/rounds")

    write_atomically(PICTURE, to_png(picture()))


if __name__ == "__main__":
    main()

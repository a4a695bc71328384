"""Compare the gains that `budget/rounds` simulates with those of the stored runs on SmolLM2.

python -m benchmarks.smollm.forecast            # write the picture and the table from the stored figures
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
from allocenv.core.reporting.charts import DARK, DECIDED, GAINED, NEUTRAL
from allocenv.core.reporting.statistics import Interval, difference_interval
from allocenv.evaluation.tables.text import markdown_grid
from allocenv.utils.display.plotting import to_png
from allocenv.utils.files.io import write_atomically
from benchmarks.pages.marks import ROOT, STORED, page_of, replace_table
from benchmarks.smollm.report import REFERENCE, Comparison
from benchmarks.smollm.runs import DELETED_METHODS, MAIN_RATE, METHODS_BY_RATE, STORED_RUNS, read_runs
from benchmarks.smollm.samplers import RetryOneSource

TABLE_NAME = "smollm-forecast"
SIMULATED_FILE = STORED / "simulated_gains.json"
PICTURE = ROOT / "docs" / "pictures" / "budget_forecast.png"

N_INSTANCES = 100
METHODS = [method for method in METHODS_BY_RATE[MAIN_RATE] if method not in DELETED_METHODS]

# What each method had to do with the design of the simulated learner
KNOWN = "known when the learner was designed"
TUNED = "trained or tuned in the simulation"
FORECAST = "forecast before any real run"
ROLES = {"rounds": TUNED, "tuned_retry": TUNED, "dapo": FORECAST, "gvm": FORECAST, "greso": FORECAST}

MARKERS = {
    KNOWN: {"color": DARK, "marker": "o", "markerfacecolor": "white"},
    TUNED: {"color": GAINED, "marker": "s"},
    FORECAST: {"color": DECIDED, "marker": "D"},
}
#: In points, for the labels that would otherwise overlap
LABEL_OFFSETS = {
    **dict.fromkeys(("equal_3", "gvm", "oracle_rates", "retry", "retry_one_source"), (-9, 3)),
    **dict.fromkeys(("mopps", "rounds"), (7, -13)),
    "knapsack_rl": (-2, -53),
}
USUAL_LABEL_OFFSET = (7, 5)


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


def table() -> str:
    """Return the Markdown table of the gains, with its footer."""
    gains = stored_gains()
    rows = [
        [method, *(f"{points.mean:+.1f} ± {points.margin:.1f}" for points in gain), ROLES.get(method, KNOWN)]
        for method, gain in gains.items()
        if method != REFERENCE
    ]
    footer = (
        f"`python -m benchmarks.smollm.forecast --rerun`; points of accuracy over {REFERENCE}, averaged over the run. "
        f"± is the paired 95% confidence interval over {N_INSTANCES} synthetic test runs, and over the "
        f"{len(real_comparison().seeds)} seeds of the table of all methods below. The rank correlation (Spearman's) is "
        f"{rank_correlation(gains):.2f} over these methods and {REFERENCE}."
    )
    return f"{markdown_grid(['method', 'simulated', 'SmolLM2', 'role'], rows)}\n\n{footer}\n"


def picture() -> Figure:
    """Plot each method's real gain against its simulated one."""
    gains = stored_gains()
    figure = Figure(figsize=(7.5, 5.6), layout="constrained")
    axes = figure.subplots()
    axes.axline((0, 0), slope=1, color=NEUTRAL, linestyle="--", linewidth=1, label="real gain = simulated gain")

    for method, gain in gains.items():
        _draw_method(axes, method, gain)
    for role, marker in MARKERS.items():
        axes.plot([], [], linestyle="none", label=role, **marker)

    axes.set_title(f"Simulated and real gains over groups of 3 (rank correlation {rank_correlation(gains):.2f})")
    axes.set_xlabel("simulated in budget/rounds (points of accuracy, with 95% intervals)")
    axes.set_ylabel("measured on SmolLM2-135M (points of accuracy)")
    axes.margins(x=0.15)
    axes.spines[["top", "right"]].set_visible(False)
    axes.legend(frameon=False, loc="upper left", fontsize=9)
    return figure


def _draw_method(axes: Axes, method: str, gain: Gains) -> None:
    point = (gain.simulated.mean, gain.real.mean)
    marker = MARKERS[ROLES.get(method, KNOWN)]
    axes.errorbar(*point, xerr=gain.simulated.margin, yerr=gain.real.margin, elinewidth=0.8, **marker)

    offset = LABEL_OFFSETS.get(method, USUAL_LABEL_OFFSET)
    alignment = "left" if offset[0] > 0 else "right"
    axes.annotate(method, point, offset, textcoords="offset points", ha=alignment, color=marker["color"], fontsize=9)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rerun", action="store_true", help="simulate again, and store the figures")
    if parser.parse_args().rerun:
        write_atomically(SIMULATED_FILE, json.dumps(simulate()) + "\n")

    write_atomically(PICTURE, to_png(picture()))
    replace_table(page_of(TABLE_NAME), TABLE_NAME, table())
    print(table())


if __name__ == "__main__":
    main()

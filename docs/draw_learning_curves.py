"""Draw the README's figure from real runs.

allocenv train vm storage task budget --seed 22094
python docs/draw_learning_curves.py runs
"""

import sys
from pathlib import Path

from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.ticker import EngFormatter

from allocenv.core.reporting.charts import DARK, DECIDED, GAINED
from allocenv.evaluation.report.charts import CurveGroup
from allocenv.evaluation.report.compare import read_curves
from allocenv.utils.display.plotting import to_png
from allocenv.utils.files.io import write_atomically

FILE = Path(__file__).parent / "pictures" / "learning_curves.png"

# The title of each problem, and its naive baseline in words.
PANELS = {
    "vm": ("VM rescheduling", "greedy moves"),
    "storage": ("Hybrid storage", "no fast device"),
    "task": ("Task allocation", "greedy teams"),
    "budget": ("Reasoning budget", "8 rollouts for every prompt"),
}


def draw_panel(axes: Axes, group: CurveGroup, title: str, naive_text: str) -> None:
    (curve,) = group.curves
    objective = group.objective
    heuristic, naive = (objective.natural(group.baselines[name]) for name in (group.rule, group.naive))

    values = objective.natural(curve.values.mean(axis=1))
    axes.plot(curve.decisions, values, color=GAINED, linewidth=2.2, label="our agent, one run from scratch")
    axes.axhline(heuristic, color=DECIDED, linestyle="--", linewidth=1.2, label="best heuristic")
    axes.axhline(naive, color=DARK, linestyle=":", linewidth=1.2, label="naive baseline")
    axes.annotate(naive_text, (curve.decisions[-1], naive), (0, 4), textcoords="offset points", ha="right", color=DARK)

    axes.set_title(title, loc="left", weight="bold", size=11)
    axes.set_title(f"{objective.name} {objective.arrow}", loc="right", size=9)
    axes.xaxis.set_major_formatter(EngFormatter(sep=""))
    axes.locator_params(nbins=5)
    axes.tick_params(labelsize=9)
    axes.margins(y=0.18)
    axes.spines[["top", "right"]].set_visible(False)


def main(runs: Path) -> None:
    groups = {group.setting: group for group in read_curves([runs])}

    figure = Figure(figsize=(7.6, 3.9), layout="constrained")
    panels = figure.subplots(2, 2)
    for axes, (problem, texts) in zip(panels.flat, PANELS.items(), strict=True):
        draw_panel(axes, groups[problem], *texts)
    for axes in panels[-1]:
        axes.set_xlabel("training steps", size=9)

    figure.legend(*panels[0, 0].get_legend_handles_labels(), loc="outside upper center", ncols=3, frameon=False)
    write_atomically(FILE, to_png(figure))


if __name__ == "__main__":
    main(Path(sys.argv[1]))

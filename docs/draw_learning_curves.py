"""Draw the README's figure from real runs.

allocenv train vm storage task budget --seed 22094
python docs/draw_learning_curves.py runs
"""

import sys
from dataclasses import replace
from pathlib import Path

from allocenv.evaluation.report.charts import CurveGroup, assign_styles, summary_figure
from allocenv.evaluation.report.compare import read_curves
from allocenv.utils.display.plotting import to_png
from allocenv.utils.files.io import write_atomically

FILE = Path(__file__).parent / "pictures" / "learning_curves.png"

NAIVE_IN_WORDS = {"vm": "greedy moves", "storage": "no fast device", "task": "greedy teams", "budget": "groups of 8"}


def in_words(group: CurveGroup) -> CurveGroup:
    """Return a problem's curve and baselines under names that need no explanation."""
    (curve,) = group.curves
    naive = NAIVE_IN_WORDS[group.setting]
    baselines = {naive: group.baselines[group.naive], group.rule: group.baselines[group.rule]}
    return replace(group, curves=[replace(curve, name="our agent")], baselines=baselines, naive=naive)


def main(runs: Path) -> None:
    groups = [in_words(group) for group in read_curves([runs]) if group.setting in NAIVE_IN_WORDS]
    write_atomically(FILE, to_png(summary_figure(groups, "decisions", assign_styles(groups))))


if __name__ == "__main__":
    main(Path(sys.argv[1]))

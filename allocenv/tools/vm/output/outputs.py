"""Writing a new plan's output files: the plan itself, its curve, its migration commands and its picture."""

from collections.abc import Sequence
from pathlib import Path

import numpy as np

from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.tools.vm.output.export import commands_file_name, export_commands
from allocenv.tools.vm.output.files import CURVE_FILE, PICTURE_FILE, write_plan
from allocenv.tools.vm.output.overview import draw_overview
from allocenv.tools.vm.output.picture import draw_small_plan
from allocenv.tools.vm.output.summary import achievement
from allocenv.tools.vm.planner import SnapshotPlan
from allocenv.utils.display.plotting import to_png
from allocenv.utils.files.io import write_atomically


def write_outputs(planned: SnapshotPlan, folder: Path, export: str | None = None) -> list[Path]:
    """Write the plan's files to the folder, with migration commands in the style `export`. Return their paths."""
    other_files = {CURVE_FILE: _curve_csv(planned)}
    if export is not None:
        other_files[commands_file_name(export)] = export_commands(planned.document, export)
    paths = write_plan(planned.document, folder, other_files)

    # The picture comes last, so that the plan is safe even if drawing fails.
    write_atomically(folder / PICTURE_FILE, _picture_png(planned))
    return [*paths, folder / PICTURE_FILE]


def reported_cluster(planned: SnapshotPlan) -> Cluster:
    """Return the cluster that reports describe: the planned cluster, without placeholder machines."""
    return planned.snapshot if planned.document.objective == "pending" else planned.cluster


def _curve_csv(planned: SnapshotPlan) -> str:
    plan = planned.document
    columns: dict[str, Sequence[float]] = {"moves": range(len(plan.curve)), "objective": plan.curve}
    if plan.price:
        costs = [planned.cluster.cost[vm] for vm, _, _ in planned.moves[: len(plan.moves)]]  # no pending VMs
        columns["price"] = plan.price
        columns["disruption"] = np.append(0.0, np.cumsum(costs)).tolist()

    lines = [",".join(columns)]
    for values in zip(*columns.values(), strict=True):
        lines.append(",".join(f"{value:.9g}" for value in values))
    return "\n".join(lines) + "\n"


def _picture_png(planned: SnapshotPlan) -> bytes:
    figure = draw_small_plan(planned.cluster, planned.moves, planned.document, achievement(planned))
    if figure is None:
        figure = draw_overview(reported_cluster(planned), planned.problem.compiled_objective, planned.moves)
    return to_png(figure)

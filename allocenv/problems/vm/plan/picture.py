"""Picture of a small plan: labelled bars for each machine before and after it, and the list of moves."""

import re
from collections.abc import Mapping

import numpy as np
from matplotlib import colormaps
from matplotlib.axes import Axes
from matplotlib.figure import Figure

from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.objective import PLACEHOLDER_RESOURCE
from allocenv.problems.vm.pending import placeholder_mask
from allocenv.problems.vm.plan.steps import Moves, Plan, without_uuid
from allocenv.problems.vm.render import COUNTED
from allocenv.problems.vm.units import MEASURED_CPU, in_mib

MAX_MACHINES = 30
MAX_LISTED = 50  # moves
MAX_RESOURCES = 3
MAX_NAME = 30  # characters
MAX_CAPTION = 75  # characters that fit into half of the width
MIN_LABELLED = 4  # percent of a bar; the number of a move does not fit into less
WIDTH, BAR_HEIGHT, LINE_HEIGHT, MARGIN = 12.0, 0.19, 0.22, 1.4  # inches
FREE, STAYING, OVERLOADED = "#f1f1f1", "#b5b5b5", "#c1121f"
COLOURS = [colormaps["Set3"](i) for i in (4, 5, 6, 3, 2, 11, 0, 9, 7)]  # light enough for black text, without grey


def draw_small_plan(cluster: Cluster, moves: Moves, plan: Plan, title: str) -> Figure | None:
    """Draw the plan, or return None if it concerns more than `MAX_MACHINES` machines.

    Of a larger cluster, the machines that the moves touch are drawn.

    Args:
        cluster: the snapshot as the plan sees it, with placeholders for waiting VMs.
        moves: those of the plan, followed by the placements of waiting VMs.
    """
    pms = np.flatnonzero(~placeholder_mask(cluster)).tolist()
    if len(pms) > MAX_MACHINES:
        touched = {int(pm) for vm, target, _ in moves for pm in (cluster.bin_of[vm], target)}
        pms = [pm for pm in pms if pm in touched]
    if not 0 < len(pms) <= MAX_MACHINES:
        return None

    numbers: dict[int, int] = {}  # VM -> its first move
    for number, (vm, _, _) in enumerate(moves, 1):
        numbers.setdefault(vm, number)
    resources = _resources(cluster)
    captions = _captions(plan)
    n_columns = 1 if any(len(caption) > MAX_CAPTION for caption in captions) else 2
    n_lines = max(-(-len(captions) // n_columns), 1)
    heights = BAR_HEIGHT * (len(resources) + 1) * len(pms), LINE_HEIGHT * n_lines

    figure = Figure(figsize=(WIDTH, sum(heights) + MARGIN), dpi=110, layout="constrained")
    figure.suptitle(title.replace("->", "→"), fontsize=12, weight="bold", parse_math=False)
    grid = figure.add_gridspec(2, 2, height_ratios=heights)
    before = figure.add_subplot(grid[0, 0], title="before")
    after = figure.add_subplot(grid[0, 1], title="after", sharex=before)
    _draw_machines(before, cluster, pms, resources, numbers)
    _draw_machines(after, cluster.after_moves(moves), pms, resources, numbers)

    legend = figure.add_subplot(grid[1, :], xlim=(0, 2), ylim=(n_lines - 0.5, -0.5))
    legend.set_axis_off()
    for i, caption in enumerate(captions):
        column, line = divmod(i, n_lines)
        if i < min(len(moves), MAX_LISTED):
            box = {"facecolor": COLOURS[(numbers[moves[i][0]] - 1) % len(COLOURS)], "linewidth": 0, "pad": 2}
            legend.text(column, line, str(i + 1), fontsize=8, va="center", bbox=box)
        legend.text(column + 0.05, line, caption, fontsize=8, va="center", parse_math=False, in_layout=False)
    return figure


def _resources(cluster: Cluster) -> list[str]:
    """Return the resources to draw: cores and memory, then the others that are used most."""
    shares = {}
    for name, used, capacity in zip(cluster.row_names, cluster.used, cluster.capacity, strict=True):
        is_bookkeeping = name.startswith((PLACEHOLDER_RESOURCE, *COUNTED)) or in_mib(name, 0)[0] != name
        if not is_bookkeeping and (used.any() or name in ("cpu", "memory") or "gpu" in name):
            shares[name] = np.inf if name in ("cpu", "memory") else used.sum() / max(capacity.sum(), 1)
    return sorted(shares, key=lambda name: -shares[name])[:MAX_RESOURCES]


def _captions(plan: Plan) -> list[str]:
    captions = [f"{_short(move.vm)}: {_short(move.from_pm)} → {_short(move.to_pm)}" for move in plan.moves]
    for pending in plan.pending:
        captions.append(
            f"{_short(pending.vm)}: " + (f"starts on {_short(pending.pm)}" if pending.pm else "has no place")
        )
    if len(captions) > MAX_LISTED:
        captions[MAX_LISTED:] = [f"and {len(captions) - MAX_LISTED} more: see plan.json"]
    return captions


def _short(name: str) -> str:
    """Shorten a long name: a host loses its domain, others their middle."""
    name = without_uuid(name)
    if len(name) > MAX_NAME:
        name = re.sub(r"(\.[a-z][\w-]*){2,}$", "", name)
    return name if len(name) <= MAX_NAME else f"{name[: MAX_NAME * 2 // 3]}…{name[1 - MAX_NAME // 3 :]}"


def _draw_machines(
    axes: Axes, cluster: Cluster, pms: list[int], resources: list[str], numbers: Mapping[int, int]
) -> None:
    """Draw a bar for each resource of each machine: grey for the VMs that stay, then a block for each that moves."""
    pitch = len(resources) + 1
    for i, pm in enumerate(pms):
        moving = [vm for vm in numbers if cluster.bin_of[vm] == pm]
        for y, resource in enumerate(resources, i * pitch):
            rows = np.array(cluster.row_names) == resource
            capacity = cluster.capacity[rows, pm].sum()
            if not capacity:
                continue

            used = 100 * cluster.used[rows, pm].sum() / capacity
            widths = 100 * cluster.demand[cluster.shape_of[moving], 0][:, rows].sum(axis=1) / capacity
            starts = used - widths.sum() + np.cumsum(widths) - widths
            blocks = [(0, 100), (0, used), *zip(starts, widths, strict=True)]
            colours = [FREE, STAYING, *(COLOURS[(numbers[vm] - 1) % len(COLOURS)] for vm in moving)]
            axes.broken_barh(blocks, (y - 0.5, 1), facecolors=colours, edgecolor="white", linewidth=0.6)

            for vm, start, width in zip(moving, starts, widths, strict=True):
                if width >= MIN_LABELLED:
                    axes.text(start + width / 2, y, str(numbers[vm]), fontsize=7, ha="center", va="center")
            label = f" {used:.0f}% {'cpu load' if resource == MEASURED_CPU else resource.rpartition('/')[2]}"
            colour = OVERLOADED if used > 100 else "black"
            axes.text(max(used, 100), y, label, fontsize=7, va="center", color=colour, parse_math=False)

    names = [_short(cluster.pm_ids[pm]) + ("" if pm in cluster.bin_of else "\n(empty)") for pm in pms]
    axes.set_yticks(np.arange(len(pms)) * pitch + (len(resources) - 1) / 2, names, fontsize=8, parse_math=False)
    axes.set_ylim(len(pms) * pitch - 1, -1)
    axes.set_xticks([0, 50, 100])
    axes.set_xlabel("% of what plans may fill (grey: stays)", fontsize=8)
    axes.margins(x=0)
    axes.tick_params(left=False, labelsize=8)
    axes.spines[["top", "right", "left"]].set_visible(False)

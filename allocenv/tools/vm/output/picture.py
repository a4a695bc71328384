"""Picture of a small plan: labelled bars for each machine before and after it, and the list of moves."""

import re
from collections.abc import Mapping, Sequence

import numpy as np
from matplotlib import colormaps
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.typing import ColorType

from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.cluster.units import MEASURED_CPU, in_mib
from allocenv.problems.vm.pending import PLACEHOLDER_RESOURCE, placeholder_mask
from allocenv.tools.vm.output.report import without_uuid
from allocenv.tools.vm.plan.document import Plan
from allocenv.tools.vm.plan.transfers import Transfer, touched_machines
from allocenv.utils.display.plotting import DPI

MAX_MACHINES = 30
MAX_CAPTIONS = 50
MAX_RESOURCES = 3
MAX_NAME_LENGTH = 30
MAX_CAPTION_LENGTH = 75  # characters that fit into half of the width
MIN_LABELLED_PERCENT = 4  # narrower blocks have no room for the move number

# In inches.
WIDTH = 12.0
BAR_HEIGHT = 0.19
LINE_HEIGHT = 0.22
MARGIN = 1.4

FREE_COLOUR = "#f1f1f1"
STAYING_COLOUR = "#b5b5b5"
OVERLOAD_COLOUR = "#c1121f"
MOVE_COLOURS = [colormaps["Set3"](i) for i in (4, 5, 6, 3, 2, 11, 0, 9, 7)]  # light enough for black text, no grey

_DNS_DOMAIN = re.compile(r"(\.[a-z][\w-]*){2,}$")


def draw_small_plan(cluster: Cluster, transfers: Sequence[Transfer], plan: Plan, title: str) -> Figure | None:
    """Draw the plan, or return None if it concerns more than `MAX_MACHINES` machines.

    For a larger cluster, only the machines involved in moves are drawn.

    Args:
        cluster: the snapshot as the plan sees it, with placeholders for pending VMs.
        transfers: the moves of the plan, followed by the placements of pending VMs.
    """
    machines = np.flatnonzero(~placeholder_mask(cluster)).tolist()
    if len(machines) > MAX_MACHINES:
        machines = sorted(touched_machines(cluster, transfers).intersection(machines))
    if not 0 < len(machines) <= MAX_MACHINES:
        return None

    first_move_of: dict[int, int] = {}  # VM index -> 1-based number of its first move
    for order, (vm, _, _) in enumerate(transfers, 1):
        first_move_of.setdefault(vm, order)

    resources = _resources_to_draw(cluster)
    captions = _captions(plan)
    n_columns = 1 if any(len(caption) > MAX_CAPTION_LENGTH for caption in captions) else 2
    n_lines = max(-(-len(captions) // n_columns), 1)
    bars_height = BAR_HEIGHT * (len(resources) + 1) * len(machines)
    legend_height = LINE_HEIGHT * n_lines

    figure = Figure(figsize=(WIDTH, bars_height + legend_height + MARGIN), dpi=DPI, layout="constrained")
    figure.suptitle(title.replace("->", "→"), fontsize=12, weight="bold", parse_math=False)
    grid = figure.add_gridspec(2, 2, height_ratios=(bars_height, legend_height))

    before = figure.add_subplot(grid[0, 0], title="before")
    after = figure.add_subplot(grid[0, 1], title="after", sharex=before)
    _draw_machines(before, cluster, machines, resources, first_move_of)
    _draw_machines(after, cluster.after_moves(transfers), machines, resources, first_move_of)

    colours = [_move_colour(first_move_of[vm]) for vm, _, _ in transfers[:MAX_CAPTIONS]]
    _draw_legend(figure.add_subplot(grid[1, :]), captions, colours, n_lines)
    return figure


def is_bookkeeping_resource(resource: str) -> bool:
    """Return whether pictures leave a resource out: counts of pods, volumes and placeholders, and exact duplicates."""
    plain_name, _ = in_mib(resource, 0)
    return plain_name != resource or resource.startswith((PLACEHOLDER_RESOURCE, "pods", "volumes of "))


def _resources_to_draw(cluster: Cluster) -> list[str]:
    """Return cores and memory, then the other resources that are used most."""
    importance = {}
    for resource, used, capacity in zip(cluster.row_names, cluster.used, cluster.capacity, strict=True):
        if resource in ("cpu", "memory"):
            importance[resource] = np.inf
        elif not is_bookkeeping_resource(resource) and (used.any() or "gpu" in resource):
            importance[resource] = used.sum() / max(capacity.sum(), 1)
    return sorted(importance, key=lambda resource: -importance[resource])[:MAX_RESOURCES]


def _captions(plan: Plan) -> list[str]:
    captions = [f"{_shorten(move.vm)}: {_shorten(move.from_pm)} → {_shorten(move.to_pm)}" for move in plan.moves]
    for entry in plan.pending:
        outcome = f"starts on {_shorten(entry.pm)}" if entry.pm else "has no place"
        captions.append(f"{_shorten(entry.vm)}: {outcome}")

    if len(captions) <= MAX_CAPTIONS:
        return captions
    return [*captions[:MAX_CAPTIONS], f"and {len(captions) - MAX_CAPTIONS} more: see plan.json"]


def _shorten(name: str) -> str:
    """Shorten a long name: drop a DNS domain, then elide the middle."""
    name = without_uuid(name)
    if len(name) > MAX_NAME_LENGTH:
        name = _DNS_DOMAIN.sub("", name)
    if len(name) <= MAX_NAME_LENGTH:
        return name

    n_head = MAX_NAME_LENGTH * 2 // 3
    n_tail = MAX_NAME_LENGTH - n_head - 1
    return f"{name[:n_head]}…{name[-n_tail:]}"


def _move_colour(order: int) -> ColorType:
    return MOVE_COLOURS[(order - 1) % len(MOVE_COLOURS)]


def _draw_legend(axes: Axes, captions: Sequence[str], colours: Sequence[ColorType], n_lines: int) -> None:
    """Draw the captions in columns of `n_lines`, the first ones with their number in a box of their colour."""
    axes.set(xlim=(0, 2), ylim=(n_lines - 0.5, -0.5))
    axes.set_axis_off()

    for i, caption in enumerate(captions):
        column, line = divmod(i, n_lines)
        if i < len(colours):
            box = {"facecolor": colours[i], "linewidth": 0, "pad": 2}
            axes.text(column, line, str(i + 1), fontsize=8, va="center", bbox=box)
        axes.text(column + 0.05, line, caption, fontsize=8, va="center", parse_math=False, in_layout=False)


def _draw_machines(
    axes: Axes, cluster: Cluster, machines: Sequence[int], resources: Sequence[str], first_move_of: Mapping[int, int]
) -> None:
    """Draw a bar for each resource of each machine."""
    rows_per_machine = len(resources) + 1  # with a gap
    for i, pm in enumerate(machines):
        moving_vms = {vm: order for vm, order in first_move_of.items() if cluster.bin_of[vm] == pm}
        for j, resource in enumerate(resources):
            _draw_bar(axes, i * rows_per_machine + j, cluster, pm, resource, moving_vms)

    labels = [_shorten(cluster.pm_ids[pm]) + ("" if pm in cluster.bin_of else "\n(empty)") for pm in machines]
    centres = np.arange(len(machines)) * rows_per_machine + (len(resources) - 1) / 2
    axes.set_yticks(centres, labels, fontsize=8, parse_math=False)
    axes.set_ylim(len(machines) * rows_per_machine - 1, -1)

    axes.set_xticks([0, 50, 100])
    axes.set_xlabel("% of what plans may fill (grey: stays)", fontsize=8)
    axes.margins(x=0)
    axes.tick_params(left=False, labelsize=8)
    axes.spines[["top", "right", "left"]].set_visible(False)


def _draw_bar(axes: Axes, y: int, cluster: Cluster, pm: int, resource: str, moving_vms: Mapping[int, int]) -> None:
    """Draw one resource of a machine: grey for the VMs that stay, then a block for each that moves.

    Args:
        moving_vms: the number of the first move of each moved VM on this machine.
    """
    rows = np.array(cluster.row_names) == resource
    capacity = cluster.capacity[rows, pm].sum()
    if not capacity:
        return

    percent_used = 100 * cluster.used[rows, pm].sum() / capacity
    demands = cluster.demand[cluster.shape_of[list(moving_vms)], 0][:, rows].sum(axis=1)
    widths = 100 * demands / capacity
    starts = percent_used - widths.sum() + np.cumsum(widths) - widths

    blocks = [(0, 100), (0, percent_used), *zip(starts, widths, strict=True)]
    colours = [FREE_COLOUR, STAYING_COLOUR, *(_move_colour(order) for order in moving_vms.values())]
    axes.broken_barh(blocks, (y - 0.5, 1), facecolors=colours, edgecolor="white", linewidth=0.6)
    for order, start, width in zip(moving_vms.values(), starts, widths, strict=True):
        if width >= MIN_LABELLED_PERCENT:
            axes.text(start + width / 2, y, str(order), fontsize=7, ha="center", va="center")

    name = "cpu load" if resource == MEASURED_CPU else resource.rpartition("/")[2]
    label = f" {percent_used:.0f}% {name}"
    colour = OVERLOAD_COLOUR if percent_used > 100 else "black"
    axes.text(max(percent_used, 100), y, label, fontsize=7, va="center", color=colour, parse_math=False)

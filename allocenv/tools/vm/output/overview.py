"""Pictures of plans that are too large to show each move: fragments, stranded GPUs, or how full the machines are."""

from collections.abc import Sequence

import numpy as np
from matplotlib.axes import Axes
from matplotlib.figure import Figure

from allocenv.core import Array
from allocenv.problems.vm.cluster.cluster import VM, Cluster
from allocenv.problems.vm.cluster.text import count_of
from allocenv.problems.vm.cluster.units import UNITS
from allocenv.problems.vm.render.figure import headline
from allocenv.problems.vm.render.fragmentation import FragmentationView, count_moved, view_of_clusters
from allocenv.problems.vm.reward.objective import ChunkTerm, CompiledObjective, Objective, compile_objective
from allocenv.tools.vm.output.picture import is_bookkeeping_resource
from allocenv.tools.vm.plan.gpus import gpu_count
from allocenv.tools.vm.plan.stranding import has_gpus, stranded_gpus
from allocenv.tools.vm.plan.transfers import Transfer
from allocenv.utils.display.plotting import DPI

BEFORE_COLOUR = "#b5b5b5"
AFTER_COLOUR = "#a63603"


def draw_overview(cluster: Cluster, weights: CompiledObjective, transfers: Sequence[Transfer]) -> Figure:
    """Draw a plan: stranded GPUs or fragments before and after it if its objective counts them, else utilisation.

    If VMs are pending, the chunk is the size of the one with the highest priority.
    """
    if cluster.waiting:
        most_urgent = max(cluster.waiting, key=lambda entry: (not entry.reason, entry.priority))
        weights = compile_objective(Objective((_dominant_chunk(cluster, most_urgent.vm),)), cluster)
        transfers = [(vm, pm, variant) for vm, pm, variant in transfers if vm < cluster.n_vms]  # running VMs only

    if weights.fill_weight and has_gpus(cluster):
        return draw_stranded_gpus(cluster, cluster.after_moves(transfers))
    if not weights.term_weight.any():
        return draw_utilisation(cluster, cluster.after_moves(transfers))
    return draw_fragments(view_of_clusters(cluster, weights, cluster.after_moves(transfers)))


def draw_fragments(view: FragmentationView) -> Figure:
    """Draw the free amount of each machine that no chunk can use, before and after the migrations, most first."""
    figure, axes = _new_figure(headline(view).replace("->", "→"))

    before = view.fragments(view.before) / view.unit
    after = view.fragments(view.after) / view.unit
    _draw_sorted(axes, before, after, labels=("before", "after"))
    axes.set_ylim(bottom=0)
    axes.set_xlabel("machines, the most fragmented first", fontsize=9)
    axes.set_ylabel(f"free {view.units_name} that no {view.chunk_name} VM can use", fontsize=9)
    axes.legend(framealpha=1, fontsize=9, loc="upper right")
    return figure


def draw_utilisation(before: Cluster, after: Cluster) -> Figure:
    """Draw how full the machines are before and after the migrations, fullest first."""
    n_before = len(np.unique(before.bin_of))
    n_after = len(np.unique(after.bin_of))
    moves = count_of(count_moved(before, after), "move")
    figure, axes = _new_figure(f"{n_before} → {n_after} machines in use, {moves}")

    labels = (f"before: {n_before} machines in use", f"after: {n_after} machines in use")
    _draw_sorted(axes, _percent_used(before), _percent_used(after), labels)
    axes.set_ylim(0, 100)
    axes.set_xlabel("machines, the fullest first", fontsize=9)
    axes.set_ylabel("% used of the scarcest resource", fontsize=9)
    axes.legend(framealpha=1, fontsize=9, loc="lower left")
    return figure


def draw_stranded_gpus(before: Cluster, after: Cluster) -> Figure:
    """Draw the stranded GPUs of the machines before and after the migrations, most first."""
    stranded_before = stranded_gpus(before, (before.capacity - before.used)[:, before.active])
    stranded_after = stranded_gpus(after, (after.capacity - after.used)[:, after.active])
    totals = f"{gpu_count(stranded_before.sum())} → {gpu_count(stranded_after.sum())}"
    figure, axes = _new_figure(f"{totals} stranded GPUs, {count_of(count_moved(before, after), 'move')}")

    is_drawn = (stranded_before > 0) | (stranded_after > 0)
    _draw_sorted(axes, stranded_before[is_drawn], stranded_after[is_drawn], labels=("before", "after"))
    axes.set_ylim(bottom=0)
    axes.set_xlabel("machines with stranded GPUs, those with the most first", fontsize=9)
    axes.set_ylabel("free GPUs that typical pods cannot fill", fontsize=9)
    axes.legend(framealpha=1, fontsize=9, loc="upper right")
    return figure


def _new_figure(title: str) -> tuple[Figure, Axes]:
    figure = Figure(figsize=(11, 4.2), dpi=DPI)
    figure.suptitle(title, fontsize=13, weight="bold")
    axes = figure.subplots(gridspec_kw={"left": 0.055, "right": 0.98, "bottom": 0.13, "top": 0.9})
    axes.spines[["top", "right"]].set_visible(False)
    return figure, axes


def _draw_sorted(axes: Axes, before: Array, after: Array, labels: tuple[str, str]) -> None:
    """Draw one value per machine in descending order: as an area before the plan, and as a line after it."""
    edges = np.arange(len(before) + 1)
    steps_before = np.append(np.sort(before)[::-1], 0)  # the zero ends the last step
    steps_after = np.append(np.sort(after)[::-1], 0)

    axes.fill_between(edges, steps_before, step="post", color=BEFORE_COLOUR, linewidth=0, label=labels[0])
    axes.plot(edges, steps_after, drawstyle="steps-post", color=AFTER_COLOUR, linewidth=1.5, label=labels[1])
    axes.set_xlim(0, max(len(before), 1))


def _percent_used(cluster: Cluster) -> Array:
    """Return the use of each machine's scarcest resource, [N]."""
    percent: Array = 100 * (cluster.used / np.maximum(cluster.capacity, 1)).max(axis=0)
    return percent


def _dominant_chunk(cluster: Cluster, vm: VM) -> ChunkTerm:
    """Return a chunk of the VM's dominant resource: the one where its demand is largest relative to capacity."""
    resources = cluster.cell_resources + cluster.host_resources
    chunk = ChunkTerm(resources[0], 1.0)

    largest_fraction = 0.0
    for resource in resources:
        demand = vm.per_cell if resource in cluster.cell_resources else vm.per_host
        amount = demand.get(resource, 0)
        capacities = cluster.capacity[np.array(cluster.row_names) == resource]
        fraction = amount / max(int(capacities.max()), 1)
        if fraction > largest_fraction and not is_bookkeeping_resource(resource):
            largest_fraction = fraction
            chunk = ChunkTerm(resource, amount / UNITS.get(resource, 1))
    return chunk

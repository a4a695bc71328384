"""Pictures of plans that are too large to show each move: free chunks, or how full the machines are."""

from collections.abc import Sequence

import numpy as np
from matplotlib.figure import Figure

from allocenv.core import Array, LongArray
from allocenv.problems.vm.cluster import VM, Cluster
from allocenv.problems.vm.fragmentation import count_moved, view_of_clusters
from allocenv.problems.vm.objective import ChunkTerm, Objective, Rules
from allocenv.problems.vm.render import render_figure
from allocenv.problems.vm.text import count_of
from allocenv.problems.vm.units import UNITS
from allocenv.tools.vm.picture import is_bookkeeping_resource
from allocenv.tools.vm.transfers import Transfer, rules_for, touched_machines
from allocenv.utils.plotting import DPI

MAX_MACHINES = 400  # the most machines drawn in a chunk picture
BEFORE_COLOUR = "#b5b5b5"
AFTER_COLOUR = "#a63603"


def draw_overview(cluster: Cluster, rules: Rules, transfers: Sequence[Transfer]) -> Figure:
    """Draw a plan: the free chunks before and after it if its objective has chunks, else how full the machines are.

    If VMs are pending, the chunk is the size of the one with the highest priority. For a large cluster, chunks are only
    drawn for the machines involved in the first moves.
    """
    if cluster.waiting:
        most_urgent = max(cluster.waiting, key=lambda entry: (not entry.reason, entry.priority))
        rules = rules_for(cluster, Objective((_dominant_chunk(cluster, most_urgent.vm),)))
        transfers = [(vm, pm, variant) for vm, pm, variant in transfers if vm < cluster.n_vms]  # running VMs only

    if not rules.term_weight.any():
        return draw_utilisation(cluster, cluster.after_moves(transfers))

    machines = np.arange(cluster.n_pms)
    if cluster.n_pms > MAX_MACHINES:
        transfers = transfers[: MAX_MACHINES // 2]
        machines = _machines_to_draw(cluster, transfers)

    before = cluster.subcluster(machines)
    after = cluster.after_moves(transfers).subcluster(machines)
    return render_figure(view_of_clusters(before, rules, after))


def draw_utilisation(before: Cluster, after: Cluster) -> Figure:
    """Draw how full the machines are before and after the migrations, fullest first."""
    figure = Figure(figsize=(11, 4.2), dpi=DPI)
    axes = figure.subplots(gridspec_kw={"left": 0.055, "right": 0.98, "bottom": 0.13, "top": 0.9})

    edges = np.arange(before.n_pms + 1)
    n_before = len(np.unique(before.bin_of))
    n_after = len(np.unique(after.bin_of))
    before_label = f"before: {n_before} machines in use"
    after_label = f"after: {n_after} machines in use"
    axes.fill_between(edges, _percent_used(before), step="post", color=BEFORE_COLOUR, linewidth=0, label=before_label)
    axes.plot(edges, _percent_used(after), drawstyle="steps-post", color=AFTER_COLOUR, linewidth=1.5, label=after_label)

    axes.set_xlim(0, before.n_pms)
    axes.set_ylim(0, 100)
    axes.set_xlabel("machines, the fullest first", fontsize=9)
    axes.set_ylabel("% used of the scarcest resource", fontsize=9)
    axes.spines[["top", "right"]].set_visible(False)
    axes.legend(framealpha=1, fontsize=9, loc="lower left")

    moves = count_of(count_moved(before, after), "move")
    figure.suptitle(f"{n_before} → {n_after} machines in use, {moves}", fontsize=13, weight="bold")
    return figure


def _percent_used(cluster: Cluster) -> Array:
    """Return the use of each machine's scarcest resource in descending order, and a zero that ends the last step."""
    utilisation = (cluster.used / np.maximum(cluster.capacity, 1)).max(axis=0)
    return 100 * np.append(np.sort(utilisation)[::-1], 0)


def _machines_to_draw(cluster: Cluster, transfers: Sequence[Transfer]) -> LongArray:
    """Return the machines that the transfers touch, padded with other machines up to `MAX_MACHINES`."""
    affected_machines = touched_machines(cluster, transfers)
    others = [pm for pm in range(MAX_MACHINES) if pm not in affected_machines]
    return np.sort([*affected_machines, *others[: MAX_MACHINES - len(affected_machines)]])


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

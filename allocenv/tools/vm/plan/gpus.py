"""What a plan does to a cluster's stranded GPUs, whatever its objective."""

from collections.abc import Collection, Sequence

import numpy as np

from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.cluster.text import vm_noun
from allocenv.problems.vm.readers.kubernetes.reader import DEVICE_SHARES
from allocenv.tools.vm.plan.document import GPUChange, Plan
from allocenv.tools.vm.plan.stranding import has_gpus, measure_gpus
from allocenv.tools.vm.plan.transfers import Transfer


def gpu_change(
    snapshot: Cluster, cluster: Cluster, transfers: Sequence[Transfer], drain: Collection[str]
) -> GPUChange | None:
    """Return the free GPUs of the open machines before and after a plan; None if there are none, or no measure of them.

    Args:
        snapshot: the cluster before the plan.
        cluster: the snapshot as the plan sees it, which may have placeholders and their resources.
        transfers: the moves of the plan and the placements of pending VMs, which take GPUs too.
        drain: the machines to empty. They are not open after the plan.
    """
    if not has_gpus(snapshot) or fill_obstacle(snapshot):
        return None

    rows = [cluster.row_of(name, cell) for cell in range(snapshot.n_cells) for name in snapshot.cell_resources]
    rows += [cluster.row_of(name, cluster.n_cells) for name in snapshot.host_resources]
    open_machines = np.flatnonzero(snapshot.active & ~np.isin(snapshot.pm_ids, list(drain)))

    final = cluster.after_moves(transfers)
    free_after = (final.capacity - final.used)[rows][:, open_machines]
    return GPUChange(before=measure_gpus(snapshot), after=measure_gpus(snapshot, free_after))


def machines_with_gpu_shares(snapshot: Cluster) -> list[str]:
    """Return the machines on which a device scheduler has handed out shares of GPUs."""
    reasons = snapshot.pin_reasons
    holders = {vm for vm, reason in reasons.items() if reason.startswith(DEVICE_SHARES) and "gpu" in reason.lower()}
    return sorted(
        {snapshot.pm_ids[snapshot.bin_of[index]] for index, vm in enumerate(snapshot.vm_ids) if vm in holders}
    )


def fill_obstacle(snapshot: Cluster) -> str:
    """Return why the objective `fill` has no meaning for the cluster; empty if it has one."""
    if machines_with_gpu_shares(snapshot):
        return "only the device scheduler knows which shares of the GPUs are free"
    if not snapshot.typical_pods:
        resource = "a GPU" if has_gpus(snapshot) else "cores or GPUs"
        return f"no {vm_noun(snapshot)} asks for {resource}, so none is typical"
    return ""


def gpu_lines(plan: Plan, snapshot: Cluster) -> list[str]:
    """Return the lines of the report about stranded GPUs; none for a cluster without GPUs."""
    if plan.gpus is None:
        lines = [f"Stranded GPUs are not known: {fill_obstacle(snapshot)}."] if has_gpus(snapshot) else []
        if set(plan.avoid).intersection(machines_with_gpu_shares(snapshot)):
            lines.append("Without --objective, no pod moves to a node with such shares, where it might strand them.")
        return lines

    before = plan.gpus.before
    after = plan.gpus.after
    free_after = "" if gpu_count(after.free) == gpu_count(before.free) else f" of {gpu_count(after.free)}"
    return [
        f"Stranded GPUs, which typical {vm_noun(snapshot)}s cannot fill: {gpu_count(before.stranded)} of "
        f"{gpu_count(before.free)} free ones before the plan, {gpu_count(after.stranded)}{free_after} after it.",
        f"Fragments by FGD's measure: {gpu_count(before.fragmented)} GPUs before, {gpu_count(after.fragmented)} after.",
    ]


def gpu_count(gpus: float) -> str:
    """Format an amount of GPUs with at most one decimal: `8`, `2.5`."""
    return f"{gpus:.1f}".removesuffix(".0")

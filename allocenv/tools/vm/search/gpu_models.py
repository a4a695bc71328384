"""A rule that operators take for granted: a pod that uses a GPU keeps its model of GPU."""

from dataclasses import replace

import numpy as np

from allocenv.core import BoolArray
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.cluster.units import is_on_gpu
from allocenv.problems.vm.readers.pinning import GPU_MODELS
from allocenv.tools.vm.plan.document import Plan
from allocenv.tools.vm.search.scenarios import confine_vms

SEE_SWITCH = f"(see --allow {GPU_MODELS})"
KEEPS_MODEL = f"each pod keeps its model of GPU {SEE_SWITCH}"  # an entry of `Cluster.tightened`


def keep_gpu_models(cluster: Cluster) -> Cluster:
    """Return the cluster in which running VMs with GPUs may not move to a machine with another model."""
    if KEEPS_MODEL in cluster.tightened:
        return cluster

    confined = cluster
    uses_gpu = _gpu_user_mask(cluster)
    for model in sorted(set(cluster.gpu_models.values())):
        has_model = np.array([cluster.gpu_models.get(pm_id) == model for pm_id in cluster.pm_ids])
        has_other_model = _other_models(cluster, model)
        vms = np.flatnonzero(uses_gpu & has_model[cluster.bin_of])
        if cluster.allowed[np.unique(cluster.class_of[vms])][:, has_other_model].any():
            confined = confine_vms(confined, vms, ~has_other_model)
    if confined is cluster:
        return cluster

    with_placeholders = cluster.with_placeholders
    if with_placeholders is not None:
        with_placeholders = keep_gpu_models(replace(with_placeholders, gpu_models=cluster.gpu_models))
    return replace(confined, with_placeholders=with_placeholders, tightened=(*cluster.tightened, KEEPS_MODEL))


def other_model_mask(cluster: Cluster, vm: int) -> BoolArray:
    """Return the machines that `keep_gpu_models` closes to the VM, [N]."""
    model = cluster.gpu_models.get(cluster.pm_ids[cluster.bin_of[vm]])
    if model is None or KEEPS_MODEL not in cluster.tightened or not _gpu_user_mask(cluster)[vm]:
        return np.zeros(cluster.n_pms, np.bool_)
    return _other_models(cluster, model)


def count_model_changes(cluster: Cluster, plan: Plan) -> int:
    """Return how many of the plan's moves take a VM with GPUs to another model."""
    uses_gpu = _gpu_user_mask(cluster)
    models = cluster.gpu_models
    gpu_moves = [move for move in plan.moves if uses_gpu[cluster.vm_index[move.vm]]]
    return sum(models.get(move.from_pm) != models.get(move.to_pm) for move in gpu_moves)


def _gpu_user_mask(cluster: Cluster) -> BoolArray:
    """Return which VMs take a GPU or a part of one, [M]."""
    is_gpu_column = [is_on_gpu(resource) for resource in cluster.cell_resources + cluster.host_resources]
    mask: BoolArray = np.any(cluster.shape_demand[:, is_gpu_column], axis=1)[cluster.shape_of]
    return mask


def _other_models(cluster: Cluster, model: str) -> BoolArray:
    """Return which machines have GPUs that are not known to be of this model, [N]."""
    return np.array([cluster.gpu_models.get(pm_id, model) != model for pm_id in cluster.pm_ids])

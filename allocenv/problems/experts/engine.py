"""Expert rebalancing inside a serving engine: a drop-in replacement for EPLB that copies few experts.

vLLM (0.23 and later), in a `vllm.general_plugins` plugin, which every worker loads:

    from vllm.distributed.eplb.policy import EPLB_POLICIES
    EPLB_POLICIES["default"] = FewCopies

SGLang (0.5), before the engine starts:

    from sglang.srt.eplb import eplb_algorithms
    from sglang.srt.eplb.expert_location import get_global_expert_location_metadata as metadata
    eplb_algorithms.rebalance_experts = for_sglang(lambda: metadata() and metadata().physical_to_logical_map)

Inputs and outputs are PyTorch tensors, but this module does not import torch.
"""

from collections.abc import Callable
from typing import Any, TypeAlias

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.problems.experts.balance import align_slots
from allocenv.problems.experts.plan.deployment import Deployment
from allocenv.problems.experts.plan.layer import (
    TOLERANCE,
    from_scratch_if_better,
    place_from_scratch,
    place_incrementally,
)

Tensor: TypeAlias = Any  # torch.Tensor; problems may not import torch, even for types


class FewCopies:
    """A vLLM rebalancing policy that normally copies at most `max_copies` experts per layer.

    A layer is instead placed from scratch, with about as many copies as EPLB makes, if it has no valid placement yet,
    or if further calls would not bring its imbalance (hottest GPU / mean) close to EPLB's. The latter happens when hot
    groups share a node. To enforce the copy limit strictly, set both tolerances to `math.inf` in a subclass.

    Attributes:
        max_copies: the maximum number of slots per layer that get new weights in one call.
        tolerance: how far the imbalance may exceed EPLB's before the layer is placed from scratch.
        first_tolerance: the tolerance while a layer still has the engine's initial placement. It is stricter, because
            that cost is paid only once.
    """

    max_copies = 64
    tolerance = 0.1
    first_tolerance = TOLERANCE

    @classmethod
    def rebalance_experts(
        cls,
        weight: Tensor,
        num_replicas: int,
        num_groups: int,
        num_nodes: int,
        num_ranks: int,
        old_global_expert_indices: Tensor | None = None,
    ) -> Tensor:
        """Return the expert in each slot, [layers, slots]. The signature matches vLLM's.

        Args:
            weight: the loads, [layers, experts].
            num_replicas: the number of slots in a layer.
            num_groups: the number of expert groups in the router.
            num_nodes: the number of nodes.
            num_ranks: the number of GPUs.
            old_global_expert_indices: the current placement, [layers, slots], if there is one.
        """
        if num_groups % num_nodes:  # EPLB also ignores nodes in this case
            deployment = Deployment(num_replicas, num_ranks)
        else:
            deployment = Deployment(num_replicas, num_ranks, num_groups, num_nodes)

        loads = weight.double().cpu().numpy()
        if old_global_expert_indices is None:
            current = [None] * len(loads)
        else:
            current = old_global_expert_indices.cpu().numpy()

        placements = [
            cls._place_layer(layer_loads, layer_current, deployment)
            for layer_loads, layer_current in zip(loads, current, strict=True)
        ]
        return weight.long().new_tensor(np.array(placements))

    @classmethod
    def _place_layer(cls, loads: Array, current: IntArray | None, deployment: Deployment) -> IntArray:
        n_experts = len(loads)
        if current is None or len(current) != deployment.slots or set(current.tolist()) != set(range(n_experts)):
            return place_from_scratch(loads, deployment)
        if deployment.splits_groups(current):
            return align_slots(current, place_from_scratch(loads, deployment), deployment.gpus)

        placement = place_incrementally(loads, current, deployment, cls.max_copies)
        after_more_calls = place_incrementally(loads, placement, deployment, max_copies=deployment.slots)

        is_initial = np.array_equal(current, np.arange(deployment.slots) % n_experts)
        tolerance = cls.first_tolerance if is_initial else cls.tolerance
        from_scratch = from_scratch_if_better(loads, current, after_more_calls, deployment, tolerance)
        return placement if from_scratch is None else from_scratch


def for_sglang(
    get_placement: Callable[[], Tensor | None], policy: type[FewCopies] = FewCopies
) -> Callable[..., tuple[Tensor, Tensor, Tensor]]:
    """Return a function with the signature of SGLang's `rebalance_experts`.

    Args:
        get_placement: returns the current placement, [layers, slots], or None if there is none yet.
        policy: `FewCopies`, or a subclass with different limits.
    """

    def rebalance_experts(
        tokens_per_expert: Tensor,  # [windows, layers, experts]
        num_physical_experts: int,
        num_local_physical_experts: int,
        num_groups: int | None,
        num_nodes: int,
        algorithm: object = None,
    ) -> tuple[Tensor, Tensor, Tensor]:
        """Return the expert in each slot, the slots of each expert, and its number of replicas."""
        loads = tokens_per_expert.sum(dim=0)
        n_gpus = num_physical_experts // num_local_physical_experts
        placement = policy.rebalance_experts(
            loads, num_physical_experts, num_groups or 1, num_nodes, n_gpus, get_placement()
        )

        slots_of_expert, n_replicas = _invert(placement.cpu().numpy(), n_experts=loads.shape[1])
        return placement, placement.new_tensor(slots_of_expert), placement.new_tensor(n_replicas)

    return rebalance_experts


def _invert(placement: LongArray, n_experts: int) -> tuple[LongArray, LongArray]:
    """Return each expert's slots, [layers, experts, max replicas], padded with -1, and the replica counts."""
    n_layers, n_slots = placement.shape
    max_replicas = n_slots - n_experts + 1
    slots_of_expert = np.full((n_layers, n_experts, max_replicas), -1)
    n_replicas = np.zeros((n_layers, n_experts), np.int64)

    for (layer, slot), expert in np.ndenumerate(placement):
        slots_of_expert[layer, expert, n_replicas[layer, expert]] = slot
        n_replicas[layer, expert] += 1
    return slots_of_expert, n_replicas

"""Expert rebalancing inside a serving engine: a policy that copies few experts, in place of EPLB.

vLLM (0.23 and later), in a plugin of the group `vllm.general_plugins`, which every worker loads:

    from vllm.distributed.eplb.policy import EPLB_POLICIES
    EPLB_POLICIES["default"] = FewCopies

SGLang (0.5), before the engine starts:

    from sglang.srt.eplb import eplb_algorithms
    from sglang.srt.eplb.expert_location import get_global_expert_location_metadata as metadata
    eplb_algorithms.rebalance_experts = for_sglang(lambda: metadata() and metadata().physical_to_logical_map)

Tensors are PyTorch's, but this module does not import it.
"""

from collections.abc import Callable
from typing import Any

import numpy as np

from allocenv.core import Array, IntArray
from allocenv.problems.experts.model import settled
from allocenv.problems.experts.placement import (
    TOLERANCE,
    Deployment,
    fresh_if_better,
    place_afresh,
    place_incrementally,
)


class FewCopies:
    """Policy for vLLM that gives at most `max_copies` slots of each layer other weights, as long as that works.

    A layer is placed anew, with about as many copies as by EPLB, if it has no valid placement yet, or if further calls
    would not bring its hottest GPU / mean within `tolerance` of EPLB's. That happens where hot groups share a node.
    While a layer is in the order with which engines start, `first_tolerance` applies instead: that cost is paid once.
    A subclass that sets both to `math.inf` keeps the limit.
    """

    max_copies = 64
    tolerance = 0.1
    first_tolerance = TOLERANCE

    @classmethod
    def rebalance_experts(
        cls,
        weight: Any,
        num_replicas: int,
        num_groups: int,
        num_nodes: int,
        num_ranks: int,
        old_global_expert_indices: Any = None,
    ) -> Any:
        """Return the expert in each slot [layers, num_replicas] for the loads `weight` [layers, experts]."""
        loads = weight.double().cpu().numpy()
        held = [None] * len(loads) if old_global_expert_indices is None else old_global_expert_indices.cpu().numpy()
        deployment = Deployment(num_replicas, num_ranks, num_groups, num_nodes)
        if num_groups % num_nodes:  # EPLB ignores nodes then, too
            deployment = Deployment(num_replicas, num_ranks)

        placement = [cls._place(load, now, deployment) for load, now in zip(loads, held, strict=True)]
        return weight.long().new_tensor(np.array(placement))

    @classmethod
    def _place(cls, loads: Array, held: IntArray | None, deployment: Deployment) -> IntArray:
        """Return the placement [P] of one layer."""
        if held is None or len(held) != deployment.slots or set(held.tolist()) != set(range(len(loads))):
            return place_afresh(loads, deployment)
        if deployment.splits_groups(held):
            return settled(held, place_afresh(loads, deployment), deployment.gpus)

        placement = place_incrementally(loads, held, deployment, cls.max_copies)
        eventual = place_incrementally(loads, placement, deployment, deployment.slots)
        is_first = np.array_equal(held, np.arange(len(held)) % len(loads))
        fresh = fresh_if_better(loads, held, eventual, deployment, cls.first_tolerance if is_first else cls.tolerance)
        return placement if fresh is None else fresh


def for_sglang(current: Callable[[], Any], policy: type[FewCopies] = FewCopies) -> Callable[..., tuple[Any, Any, Any]]:
    """Return a function with the signature of SGLang's `rebalance_experts`; `current` returns the present map."""

    def rebalance_experts(
        tokens_per_expert: Any,  # [windows, layers, experts]
        num_physical_experts: int,
        num_local_physical_experts: int,
        num_groups: int | None,
        num_nodes: int,
        algorithm: Any = None,
    ) -> tuple[Any, Any, Any]:
        """Return the expert in each slot, the slots of each expert (-1: no more), and its number of copies."""
        loads, gpus = tokens_per_expert.sum(dim=0), num_physical_experts // num_local_physical_experts
        placement = policy.rebalance_experts(loads, num_physical_experts, num_groups or 1, num_nodes, gpus, current())
        layers, experts = loads.shape
        slots = np.full((layers, experts, num_physical_experts - experts + 1), -1)
        copies = np.zeros((layers, experts), np.int64)
        for (layer, slot), expert in np.ndenumerate(placement.cpu().numpy()):
            slots[layer, expert, copies[layer, expert]] = slot
            copies[layer, expert] += 1
        return placement, placement.new_tensor(slots), placement.new_tensor(copies)

    return rebalance_experts

"""The policy for serving engines, called as vLLM and SGLang call theirs."""

import inspect

import numpy as np
import pytest
import torch

from allocenv.problems.experts.balance import imbalance
from allocenv.problems.experts.engine import FewCopies, for_sglang

LAYERS, EXPERTS, SLOTS, GPUS = 3, 32, 40, 8


@pytest.fixture
def loads():
    loads = torch.from_numpy(np.random.default_rng(0).lognormal(sigma=0.85, size=(LAYERS, EXPERTS)) * 1000).long()
    loads[1] = 0  # a dense layer, or one without traffic
    return loads


def test_it_has_the_signature_of_vllms_policies():
    """docs.vllm.ai/en/latest/api/vllm/distributed/eplb/policy/abstract"""
    assert list(inspect.signature(FewCopies.rebalance_experts).parameters) == [
        "weight",
        "num_replicas",
        "num_groups",
        "num_nodes",
        "num_ranks",
        "old_global_expert_indices",
    ]


def test_vllm_gets_a_better_map_with_few_changes(loads):
    now = (torch.arange(SLOTS) % EXPERTS).repeat(LAYERS, 1)

    class Fewer(FewCopies):
        max_copies = 10

    placement = Fewer.rebalance_experts(loads, SLOTS, 1, 1, GPUS, now)
    assert (placement.dtype, placement.shape) == (torch.int64, (LAYERS, SLOTS))
    assert (placement != now).sum(dim=1).tolist() == [10, 0, 10]
    for layer in (0, 2):
        assert set(placement[layer].tolist()) == set(range(EXPERTS))
        before, after = (imbalance(loads[layer].numpy(), each[layer].numpy(), GPUS) for each in (now, placement))
        assert after < 0.8 * before


@pytest.mark.parametrize("old", [torch.arange(SLOTS - GPUS), torch.arange(SLOTS) - 1])
def test_a_map_of_other_sizes_or_with_empty_slots_is_planned_anew(loads, old):
    placement = FewCopies.rebalance_experts(loads, SLOTS, 1, 1, GPUS, old.repeat(LAYERS, 1))
    assert torch.equal(placement, FewCopies.rebalance_experts(loads, SLOTS, 1, 1, GPUS))


def test_groups_of_experts_stay_on_their_node(loads):
    first = FewCopies.rebalance_experts(loads, SLOTS, 4, 2, GPUS)  # nothing is placed yet
    later = FewCopies.rebalance_experts(loads.flip(1), SLOTS, 4, 2, GPUS, first)
    for placement in (first, later):
        for halves in (placement // 8).reshape(LAYERS, 2, SLOTS // 2).tolist():
            assert not set(halves[0]) & set(halves[1])
    assert (first != later).any()


def test_sglang_gets_its_three_maps(loads):
    now = (torch.arange(SLOTS) % EXPERTS).repeat(LAYERS, 1)
    placement, slots, copies = for_sglang(lambda: now)(
        tokens_per_expert=torch.stack([loads, loads]),
        num_physical_experts=SLOTS,
        num_local_physical_experts=SLOTS // GPUS,
        num_groups=None,
        num_nodes=1,
        algorithm="auto",
    )
    assert (copies == (slots >= 0).sum(dim=2)).all()
    assert (copies.sum(dim=1) == SLOTS).all()
    for layer in range(LAYERS):
        for expert in range(EXPERTS):
            mine = slots[layer, expert, : copies[layer, expert]]
            assert (placement[layer, mine] == expert).all()

"""The linear policy scores each choice by a weighted sum of its own features and those of its bin."""

import numpy as np
import pytest
import torch

import allocenv
from allocenv.agents.two_stage import TwoStagePolicy
from allocenv.agents.two_stage.base_network import Widths
from allocenv.agents.two_stage.linear_network import LinearNetwork
from allocenv.core.batch import Batch
from allocenv.heuristics import random_legal
from tests.support.training import SMALL_PARAMS

N_BINS = 3
N_VARIANTS = 2
SCALE = 2.0


@torch.no_grad()
def test_the_logits_are_weighted_sums():
    generator = torch.Generator().manual_seed(0)

    def draw(*shape):
        return torch.randn(*shape, generator=generator)

    network = LinearNetwork(Widths(slot_features=4, bin_features=5, context=1, placement_features=2), SCALE)
    network.slot_weights.copy_(draw(1, 9))
    network.placement_weights.copy_(draw(1, 7))
    network.product_weights.copy_(draw(4, 5))  # which have no part where there are several slots

    holders = [2, -1, 0]
    slots, bins, features = draw(3, 4), draw(N_BINS, 5), draw(N_BINS * N_VARIANTS, 2)
    obs = {"slots": slots[None], "bins": bins[None], "context": draw(1, 1), "slot_bin": torch.tensor([holders])}

    encoding = network.encode(obs)
    slot_logits = network.slot_logits(encoding)[0]
    placement_logits = network.placement_logits(encoding, torch.tensor([0]), features[None], mask=None)[0]

    for slot, holder in enumerate(holders):
        inputs = torch.cat([slots[slot], bins[holder] if holder >= 0 else torch.zeros(5)])
        assert slot_logits[slot].item() == pytest.approx(SCALE * (network.slot_weights @ inputs).item(), abs=1e-5)

    for placement, logit in enumerate(placement_logits.tolist()):
        inputs = torch.cat([features[placement], bins[placement // N_VARIANTS]])
        assert logit == pytest.approx(SCALE * (network.placement_weights @ inputs).item(), abs=1e-5)


def test_the_features_of_a_single_slot_can_decide_its_placement():
    """Two requests differ only in their own feature, and belong on different devices."""
    network = LinearNetwork(Widths(slot_features=1, bin_features=1, context=0, placement_features=1))
    obs = {"slots": torch.tensor([[[1.0]], [[-1.0]]]), "bins": torch.tensor([[0.1], [0.5]]).expand(2, 2, 1)}
    best_devices = torch.tensor([0, 1])

    def logits():
        return network.placement_logits(network.encode(obs), torch.tensor([0, 0]), torch.zeros(2, 2, 1), mask=None)

    torch.nn.functional.cross_entropy(logits(), best_devices).backward()
    torch.optim.SGD(network.parameters(), lr=0.1).step()

    assert logits().argmax(dim=1).tolist() == best_devices.tolist()


@pytest.mark.parametrize("name", ["budget/rounds", "storage", "storage/migration"])
@torch.no_grad()
def test_its_compiled_rule_takes_its_most_likely_actions(name):
    problem = allocenv.make_problem(name, **SMALL_PARAMS[name.removesuffix("/migration")])
    network = LinearNetwork(Widths.of(problem.sizes))
    generator = torch.Generator().manual_seed(0)
    batch = Batch(problem, 4, seed=0)
    batch.reset()
    random_policy = random_legal(np.random.default_rng(0))

    for _ in range(20):
        for weights in network.parameters():
            weights.normal_(generator=generator)
        policy = TwoStagePolicy(network.for_decoding())

        np.testing.assert_array_equal(policy.compiled_network(problem.sizes)(batch), policy(batch))
        batch.step(random_policy(batch))


def test_a_changed_network_has_no_compiled_rule():
    class Negated(LinearNetwork):
        def placement_logits(self, *arguments):
            return -super().placement_logits(*arguments)

    sizes = allocenv.make_problem("budget/rounds").sizes

    def rule_of(network_class, sizes_at_hand):
        return TwoStagePolicy(network_class(Widths.of(sizes)).for_decoding()).compiled_network(sizes_at_hand)

    assert rule_of(LinearNetwork, sizes) is not None
    assert rule_of(LinearNetwork, sizes._replace(slot_features=9)) is None
    assert rule_of(Negated, sizes) is None

"""The two-stage network: its weights depend neither on the number of slots and bins nor on their order."""

import copy
from typing import NamedTuple

import numpy as np
import pytest
import torch
from torch import Tensor
from torch.nn.functional import pad

from allocenv.agents.two_stage.base_network import ForwardPass, Widths
from allocenv.agents.two_stage.compiled.inference import Scorer
from allocenv.agents.two_stage.compiled.kernels import FORBIDDEN
from allocenv.agents.two_stage.network import TwoStageNetwork
from allocenv.core import Observation
from allocenv.core.batch import Batch
from allocenv.heuristics import random_legal
from allocenv.problems.registry import PROBLEMS, make_problem
from tests.reference import two_stage_reference

VARIANTS = 2


class Inputs(NamedTuple):
    """The inputs of both stages."""

    slots: Tensor  # [B, S, 4]
    bins: Tensor  # [B, N, 3]
    slot_bin: Tensor  # [B, S]
    context: Tensor  # [B, 2]
    slot_mask: Tensor  # [B, S]
    chosen: Tensor  # [B]
    features: Tensor  # [B, N * V, 3]
    placement_mask: Tensor  # [B, N * V]


def random_inputs(n_slots=7, n_bins=4, rows=3):
    generator = torch.Generator().manual_seed(1)
    return Inputs(
        slots=torch.randn(rows, n_slots, 4, generator=generator),
        bins=torch.randn(rows, n_bins, 3, generator=generator),
        slot_bin=torch.randint(-1, n_bins, (rows, n_slots), generator=generator, dtype=torch.int32),
        context=torch.randn(rows, 2, generator=generator),
        slot_mask=torch.rand(rows, n_slots, generator=generator) < 0.8,
        chosen=torch.randint(0, n_slots, (rows,), generator=generator),
        features=torch.randn(rows, n_bins * VARIANTS, 3, generator=generator),
        placement_mask=torch.rand(rows, n_bins * VARIANTS, generator=generator) < 0.8,
    )


def torch_outputs(network, inputs):
    """Return the logits of the slots [B, S] and of the placements [B, N, V], and the value [B]."""
    outputs = ForwardPass(network, inputs._asdict())
    placements = outputs.placement_logits(inputs.chosen, inputs.features, inputs.placement_mask)
    return outputs.slot_logits(), placements.unflatten(1, (inputs.bins.shape[1], -1)), outputs.value()


@pytest.fixture
def network():
    torch.manual_seed(0)
    return TwoStageNetwork(Widths(4, 3, 2, 3), width=8, n_queries=2)


def are_close(first, second):
    return torch.allclose(first, second, rtol=1e-5, atol=1e-5)


@pytest.mark.parametrize(("n_slots", "n_bins"), [(1, 1), (2, 9), (40, 3)])
def test_the_same_weights_score_any_number_of_slots_and_bins(network, n_slots, n_bins):
    slots, placements, value = torch_outputs(network, random_inputs(n_slots, n_bins))

    assert slots.shape == (3, n_slots)
    assert placements.shape == (3, n_bins, VARIANTS)
    assert value.shape == (3,)
    assert all(part.isfinite().all() for part in (slots, placements, value))


def test_padding_does_not_change_the_real_slots_and_bins(network):
    inputs = random_inputs()
    padded = inputs._replace(
        slots=pad(inputs.slots, (0, 0, 0, 5)),
        bins=pad(inputs.bins, (0, 0, 0, 2)),
        slot_bin=pad(inputs.slot_bin, (0, 5), value=-1),
        slot_mask=pad(inputs.slot_mask, (0, 5)),
        features=pad(inputs.features, (0, 0, 0, 2 * VARIANTS)),
        placement_mask=pad(inputs.placement_mask, (0, 2 * VARIANTS)),
    )

    slots, placements, value = torch_outputs(network, inputs)
    padded_slots, padded_placements, padded_value = torch_outputs(network, padded)

    assert are_close(padded_slots[:, :7], slots)
    assert are_close(padded_placements[:, :4], placements)
    assert are_close(padded_value, value)
    assert (padded_slots[:, 7:] == FORBIDDEN).all()
    assert (padded_placements[:, 4:] == FORBIDDEN).all()


def test_logits_follow_a_permutation_of_the_slots(network):
    inputs = random_inputs()
    order = torch.tensor([3, 0, 6, 4, 1, 5, 2])
    permuted = inputs._replace(
        slots=inputs.slots[:, order],
        slot_bin=inputs.slot_bin[:, order],
        slot_mask=inputs.slot_mask[:, order],
        chosen=torch.argsort(order)[inputs.chosen],
    )

    slots, placements, value = torch_outputs(network, inputs)
    moved_slots, same_placements, same_value = torch_outputs(network, permuted)

    assert are_close(moved_slots, slots[:, order])
    assert are_close(same_placements, placements)
    assert are_close(same_value, value)


def test_logits_follow_a_permutation_of_the_bins(network):
    inputs = random_inputs()
    order = torch.tensor([2, 0, 3, 1])
    holder = inputs.slot_bin.long()
    permuted = inputs._replace(
        bins=inputs.bins[:, order],
        slot_bin=torch.where(holder >= 0, torch.argsort(order)[holder.clamp(min=0)], -1),
        features=inputs.features.unflatten(1, (4, VARIANTS))[:, order].flatten(1, 2),
        placement_mask=inputs.placement_mask.unflatten(1, (4, VARIANTS))[:, order].flatten(1, 2),
    )

    slots, placements, value = torch_outputs(network, inputs)
    same_slots, moved_placements, same_value = torch_outputs(network, permuted)

    assert are_close(same_slots, slots)
    assert are_close(moved_placements, placements[:, order])
    assert are_close(same_value, value)


def test_the_rows_of_a_batch_are_independent(network):
    inputs = random_inputs()
    alone = Inputs(*(part[1:2] for part in inputs))
    for together, single in zip(torch_outputs(network, inputs), torch_outputs(network, alone), strict=True):
        assert are_close(together[1:2], single)


def test_a_tree_depends_on_its_own_bin_and_slots_only(network):
    inputs = random_inputs()._replace(slot_bin=torch.tensor([[0, 0, 1, 1, 2, 3, -1]] * 3))
    changed = inputs._replace(slots=inputs.slots.clone(), bins=inputs.bins.clone())
    changed.slots[:, 2:4] += 1
    changed.bins[:, 1] += 1

    slots_before, bins_before, _ = network.encode(inputs._asdict())
    slots_after, bins_after, _ = network.encode(changed._asdict())
    other_slots = [0, 1, 4, 5, 6]
    other_bins = [0, 2, 3]
    assert are_close(slots_before[:, other_slots], slots_after[:, other_slots])
    assert are_close(bins_before[:, other_bins], bins_after[:, other_bins])
    assert not torch.allclose(bins_before[:, 1], bins_after[:, 1])


def test_the_value_depends_on_which_bin_holds_a_slot(network):
    inputs = random_inputs()
    moved = inputs._replace(slot_bin=(inputs.slot_bin + 1) % 4)
    assert not torch.allclose(torch_outputs(network, inputs)[2], torch_outputs(network, moved)[2])


def compiled_outputs(network, inputs):
    """Return the logits of the slots [B, S] and of the placements [B, L], and the value [B], from the kernels."""
    inputs = Inputs(*(part.numpy() for part in inputs))
    observation = Observation(*(getattr(inputs, name) for name in Observation._fields))
    scorer = Scorer(network.for_decoding(), observation)
    slots = scorer.slot_logits(observation)
    placements = scorer.placement_logits(inputs.chosen.astype("int32"), inputs.features, inputs.placement_mask)
    return slots, placements, scorer.values()


def assert_agrees_with_the_reference(network, inputs):
    """Compare the outputs of the plain, fused and compiled forms, and the gradients, with those of the reference."""
    rows = [two_stage_reference.forward(network, *row) for row in zip(*inputs, strict=True)]
    expected = [torch.stack(parts) for parts in zip(*rows, strict=True)]
    outputs = torch_outputs(network, inputs)

    plain_network = copy.copy(network)  # with the same parameters
    plain_network.has_fast_forms = False
    plain_outputs = torch_outputs(plain_network, inputs)

    for form in (plain_outputs, outputs, compiled_outputs(network, inputs)):
        for output, reference in zip(form, expected, strict=True):
            assert are_close(torch.as_tensor(output).flatten(), reference.flatten())

    def gradients(parts):
        return torch.autograd.grad(sum(part.tanh().mean() for part in parts), list(network.parameters()))

    expected_gradients = gradients(expected)
    assert all(map(are_close, gradients(outputs), expected_gradients, strict=True))
    assert all(map(are_close, gradients(plain_outputs), expected_gradients, strict=True))


@pytest.mark.parametrize("sharpness", [1, 300])  # the larger one reaches CLIP
@pytest.mark.parametrize(("n_slots", "n_bins", "width"), [(1, 1, 8), (7, 4, 8), (3, 9, 7), (300, 70, 64)])
def test_torch_and_the_kernels_agree_with_the_reference(n_slots, n_bins, width, sharpness):
    torch.manual_seed(0)
    network = TwoStageNetwork(Widths(4, 3, 2, 3), width, n_queries=2)
    network.bin_query.weight.data *= sharpness
    network.queries.data *= sharpness

    inputs = random_inputs(n_slots, n_bins)
    inputs.bins[0, -1] = inputs.bins[1] = 0.0  # padding

    assert_agrees_with_the_reference(network, inputs)


@pytest.mark.parametrize("name", PROBLEMS)
def test_the_grouped_network_agrees_with_the_plain_one_on_consecutive_steps(name, network_for):
    problem = make_problem(name)
    batch = Batch(problem, 2)
    batch.reset()
    policy = random_legal(np.random.default_rng(0))

    steps = []
    for _ in range(3):
        obs = batch.observe()
        actions = policy(batch)
        chosen = actions[:, 0].copy()
        stage_two = (chosen.astype(np.int64), batch.placement_features(chosen), batch.placement_mask(chosen))
        steps.append((obs.slots, obs.bins, obs.slot_bin, obs.context, obs.slot_mask, *stage_two))
        batch.step(actions)

    inputs = Inputs(*(torch.from_numpy(np.concatenate(arrays)) for arrays in zip(*steps, strict=True)))
    assert_agrees_with_the_reference(network_for(problem), inputs)


@pytest.mark.parametrize("field", ["slots", "bins", "context", "features"])
def test_the_kernels_refuse_other_features_than_those_of_the_training(network, field):
    inputs = random_inputs()

    with pytest.raises(ValueError, match="as in the network's training"):
        compiled_outputs(network, inputs._replace(**{field: pad(getattr(inputs, field), (0, 1))}))


def test_the_kernels_refuse_a_slot_in_a_bin_that_does_not_exist(network):
    inputs = random_inputs(n_bins=4)
    inputs.slot_bin[1, 2] = 4

    with pytest.raises(ValueError, match="below the number of bins, 4, got 4"):
        compiled_outputs(network, inputs)

"""The hashes find exactly the equal trees and slots."""

import numpy as np
import pytest
import torch
from hypothesis import given
from hypothesis import strategies as st

from allocenv.agents.nn.equal_rows import EMPTY
from allocenv.agents.two_stage.grouping import find_groups, representative_slots
from allocenv.core import Observation
from allocenv.core.batch import Batch
from allocenv.heuristics import random_legal
from allocenv.problems.vm.problem import VMRescheduling
from tests.reference.grouping_reference import group_keys, numbered, tree_keys


def groups_of(obs):
    return find_groups(*map(torch.from_numpy, (obs.slots, obs.bins, obs.slot_bin)))


@st.composite
def observations(draw):
    """Observations with so few distinct features that many trees are equal or nearly so."""
    rng = np.random.default_rng(draw(st.integers(0, 2**32)))
    n_rows = draw(st.integers(1, 4))
    n_slots = draw(st.integers(1, 30))
    n_bins = draw(st.integers(1, 12))
    return Observation(
        slots=rng.integers(2, size=(n_rows, n_slots, 2)).astype(np.float32),
        bins=rng.integers(2, size=(n_rows, n_bins, 2)).astype(np.float32),
        context=np.zeros((n_rows, 1), np.float32),
        slot_mask=rng.random((n_rows, n_slots)) < 0.7,
        slot_bin=rng.integers(-1, n_bins, (n_rows, n_slots), np.int32),
    )


@given(observations())
def test_groups_match_the_reference(obs):
    instances = list(zip(obs.slots, obs.bins, obs.slot_bin, strict=True))
    trees = [key for instance in instances for key in tree_keys(*instance)]
    groups = [key for instance in instances for key in group_keys(*instance)]
    actions = [(row, key) for row, instance in enumerate(instances) for key in group_keys(*instance)]

    grouping = groups_of(obs)

    assert grouping.tree_of_bin.flatten().tolist() == numbered(trees)
    assert grouping.group_of_slot.flatten().tolist() == numbered(groups)
    assert grouping.action_of_slot.flatten().tolist() == numbered(actions)
    assert grouping.group_of_action[grouping.action_of_slot].equal(grouping.group_of_slot)

    for group, first_slot in enumerate(grouping.first_slot.tolist()):
        features, tree = groups[first_slot]
        if tree is None:
            assert grouping.tree_of_group[group] == len(grouping.first_bin)
        else:
            _, members = tree
            assert trees[grouping.first_bin[grouping.tree_of_group[group]]] == tree
            assert grouping.group_size[group] == dict(members)[features]


@pytest.mark.slow
@given(observations())
def test_a_legal_slot_is_represented_by_the_first_legal_one_that_equals_it(obs):
    for row, representatives in enumerate(representative_slots(obs)):
        keys = group_keys(obs.slots[row], obs.bins[row], obs.slot_bin[row])
        legal_keys = [key if is_legal else None for key, is_legal in zip(keys, obs.slot_mask[row], strict=True)]
        assert representatives.tolist() == [EMPTY if key is None else legal_keys.index(key) for key in legal_keys]


def test_a_migration_in_a_large_cluster_leaves_most_trees_as_they_were():
    """It changes two machines, and the prices of some VMs elsewhere."""
    batch = Batch(VMRescheduling(n_pms=200), 1)
    batch.reset()
    before = batch.observe()
    batch.step(random_legal(np.random.default_rng(0))(batch))
    both_steps = Observation._make(map(np.concatenate, zip(before, batch.observe(), strict=True)))

    n_new_trees = len(groups_of(both_steps).first_bin) - len(groups_of(before).first_bin)
    assert 1 <= n_new_trees <= 200 // 5


def test_a_slot_in_a_bin_that_does_not_exist_is_refused():
    with pytest.raises(ValueError, match="below the number of bins, 3, got 3"):
        find_groups(torch.zeros(1, 2, 4), torch.zeros(1, 3, 4), torch.tensor([[0, 3]]))

"""The set extractor: scores follow a permutation, weights fit every size."""

import numpy as np
import pytest
import torch
from gymnasium import spaces
from torch.nn.functional import pad

import allocenv
from allocenv.agents.sb3.extractor import FORBIDDEN, SetExtractor
from allocenv.core import Sizes
from allocenv.wrappers.spaces import PLACEMENT, SLOT, observation_space, two_step_space
from tests.reference import set_extractor_reference

SIZES = Sizes(slots=5, bins=3, variants=2, slot_features=4, bin_features=3, context=2, placement_features=3)
WIDTH = 8


def random_observation(space):
    """Return two rows. In the two-step form, row SLOT is at the first stage and row PLACEMENT at the second."""
    rng = np.random.default_rng(0)
    obs = {name: rng.standard_normal((2, *part.shape)) for name, part in space.items()}
    obs["slot_bin"] = rng.integers(-1, SIZES.bins, obs["slot_bin"].shape)
    obs["action_mask"][:] = 1
    if "stage" in obs:
        obs["stage"] = np.array([[SLOT], [PLACEMENT]])
        obs["chosen"] = np.array([[-1], [2]])
        obs["action_mask"][SLOT, SIZES.slots :] = 0
    return {name: torch.from_numpy(array).float() for name, array in obs.items()}


@pytest.fixture
def extractor():
    torch.manual_seed(0)
    return SetExtractor(two_step_space(SIZES), WIDTH)


@pytest.fixture
def obs():
    return random_observation(two_step_space(SIZES))


def test_slot_scores_follow_a_permutation_of_the_slots(extractor, obs):
    order = torch.tensor([3, 0, 4, 1, 2])
    permuted = obs | {name: obs[name][:, order] for name in ("slots", "slot_bin")}
    permuted["chosen"] = torch.tensor([[-1.0], [4.0]])

    expected = extractor(obs)
    expected[SLOT, WIDTH : WIDTH + 5] = expected[SLOT, WIDTH + order]
    torch.testing.assert_close(extractor(permuted), expected)


def test_placement_scores_follow_a_permutation_of_the_bins(extractor, obs):
    order = torch.tensor([2, 0, 1])
    placement_order = torch.tensor([4, 5, 0, 1, 2, 3])
    holder = obs["slot_bin"].long()
    permuted = obs | {
        "bins": obs["bins"][:, order],
        "placements": obs["placements"][:, placement_order],
        "slot_bin": torch.where(holder >= 0, order.argsort()[holder], -1),
    }

    expected = extractor(obs)
    expected[PLACEMENT, WIDTH:] = expected[PLACEMENT, WIDTH + placement_order]
    torch.testing.assert_close(extractor(permuted), expected)


def test_rows_of_padding_change_nothing_and_weights_fit_a_larger_instance(extractor, obs):
    larger = SetExtractor(two_step_space(SIZES._replace(slots=7, bins=4)), WIDTH)
    larger.load_state_dict(extractor.state_dict())
    padded = obs | {
        "slots": pad(obs["slots"], (0, 0, 0, 2)),
        "bins": pad(obs["bins"], (0, 0, 0, 1)),
        "placements": pad(obs["placements"], (0, 0, 0, 2)),
        "action_mask": pad(obs["action_mask"], (0, 2)),
        "slot_bin": pad(obs["slot_bin"], (0, 2), value=-1),
    }
    torch.testing.assert_close(larger(padded), pad(extractor(obs), (0, 2), value=FORBIDDEN))


def test_exactly_the_illegal_actions_are_forbidden_unless_all_are(extractor, obs):
    obs["action_mask"][:, 1] = 0
    assert torch.equal(extractor(obs)[:, WIDTH:] == FORBIDDEN, obs["action_mask"] == 0)

    obs["action_mask"][:] = 0
    assert (extractor(obs) > FORBIDDEN).all()


def test_rows_are_scored_for_their_own_stage(extractor, obs):
    before = extractor(obs)
    after = extractor(obs | {"chosen": torch.tensor([[4.0], [0.0]]), "placements": obs["placements"] + 1})
    assert torch.equal(after[SLOT], before[SLOT])
    assert not torch.allclose(after[PLACEMENT], before[PLACEMENT])


def test_a_gradient_reaches_only_its_own_observation_among_equal_ones(extractor, obs):
    twins = {name: tensor[[SLOT, SLOT]] for name, tensor in obs.items()}
    twins["slots"].requires_grad_()

    extractor(twins)[1].sum().backward()

    assert twins["slots"].grad[1].any()
    assert not twins["slots"].grad[0].any()


def test_one_slot_leaves_only_placements_to_score():
    space = observation_space(SIZES._replace(slots=1))
    extractor = SetExtractor(space, WIDTH)
    obs = random_observation(space)

    assert extractor(obs).shape == (2, WIDTH + 6)
    torch.testing.assert_close(extractor(obs), set_extractor_reference.extract(extractor, obs))


def test_pairs_are_refused_since_they_cannot_be_masked():
    with pytest.raises(ValueError, match="without two_step=False"):
        SetExtractor(observation_space(SIZES))


def outputs_and_gradients(extract, extractor, obs):
    outputs = extract(extractor, obs)
    loss = outputs.clamp(min=-100).sin().sum()  # every score has a slope of its own
    return outputs, torch.autograd.grad(loss, list(extractor.parameters()), materialize_grads=True)


@pytest.mark.parametrize(
    ("problem", "params"),
    [("vm", {"n_pms": 6, "max_moves": 3}), ("missions", {"preset": "heteromrta"}), ("voting", {"questions": 4})],
)
def test_random_episodes_give_the_outputs_and_gradients_of_the_reference(problem, params):
    torch.manual_seed(0)
    rng = np.random.default_rng(0)
    envs = allocenv.make_vec(problem, 4, **params)
    extractor = SetExtractor(envs.single_observation_space, WIDTH)
    arrays, _ = envs.reset(seed=0)

    for _ in range(12):
        obs = {key: torch.from_numpy(array).float() for key, array in arrays.items()}
        obs["action_mask"][0] = 0  # as at the end of an episode

        actual = outputs_and_gradients(SetExtractor.forward, extractor, obs)
        expected = outputs_and_gradients(set_extractor_reference.extract, extractor, obs)
        torch.testing.assert_close(actual, expected, rtol=1e-3, atol=1e-4)

        actions = (rng.random(arrays["action_mask"].shape) * arrays["action_mask"]).argmax(axis=1)
        arrays, *_ = envs.step(actions)


def test_an_added_key_is_named_in_a_warning_unless_the_extractor_reads_it():
    class ReadsPrice(SetExtractor):
        def encode(self, obs):
            return super().encode(obs | {"context": obs["context"] * obs["price"]})

    space = spaces.Dict({**two_step_space(SIZES), "price": spaces.Box(0, 1, (1,)), "day": spaces.Discrete(7)})
    for extractor_class, ignored_keys in ((SetExtractor, ["day", "price"]), (ReadsPrice, ["day"])):
        with pytest.warns(UserWarning, match="ignores") as caught:
            allocenv.SetPolicy(space, spaces.Discrete(6), lambda _: 0.0, features_extractor_class=extractor_class)

        for key, warning in zip(ignored_keys, caught, strict=True):
            assert repr(key) in str(warning.message)

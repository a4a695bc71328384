"""Layers that infer their sizes train, resume and load, in every kind of network."""

import pytest
import torch
from stable_baselines3.common.policies import MultiInputActorCriticPolicy
from stable_baselines3.common.torch_layers import BaseFeaturesExtractor
from torch import nn

import allocenv
from allocenv.agents.config import RunConfig
from allocenv.agents.nn.layers import DEFAULT_WIDTH
from allocenv.agents.training.loop import QUIET, Hooks, train
from tests.support.training import assert_same_weights


class Tree(allocenv.TwoStageNetwork):
    def __init__(self, widths, **sizes):
        super().__init__(widths, **sizes)
        self.place_out = nn.LazyLinear(1)


class Graph(allocenv.GraphNetwork):
    def __init__(self, schema, **sizes):
        super().__init__(schema, **sizes)
        self.direct = nn.LazyLinear(1)

    def scores(self, graph, encoding):
        return super().scores(graph, encoding) + self.direct(self.as_tensor(graph.choices.features))[:, 0]


class Extractor(allocenv.SetExtractor):
    def __init__(self, space, **sizes):
        super().__init__(space, **sizes)
        self.of_placement = nn.LazyLinear(self.width)


class Flat(BaseFeaturesExtractor):
    def __init__(self, space):
        super().__init__(space, features_dim=4)
        self.layer = nn.LazyLinear(4)

    def forward(self, obs):
        return self.layer(obs["bins"].flatten(1))


class Unreached(Graph):
    scores = allocenv.GraphNetwork.scores


class Policy(MultiInputActorCriticPolicy):
    def _build_mlp_extractor(self):
        super()._build_mlp_extractor()
        self.mlp_extractor.value_net[0] = nn.LazyLinear(64)


EXTRACTOR = {"policy_kwargs": {"features_extractor_class": Extractor}}
FLAT = {"policy": "MultiInputPolicy", "policy_kwargs": {"features_extractor_class": Flat}, "width": DEFAULT_WIDTH}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("agent", "params", "layer"),
    [
        ("two_stage", {"network": Tree, "optimizer": "soap"}, "place_out"),
        ("two_stage", {"network": Graph}, "direct"),
        ("maskable_ppo", EXTRACTOR, "features_extractor.of_placement"),
        ("maskable_ppo", FLAT, "features_extractor.layer"),
        ("stable_baselines3:DQN", EXTRACTOR, "q_net.features_extractor.of_placement"),
    ],
)
def test_a_lazy_layer_learns_resumes_and_acts(agent, params, layer, tiny, tmp_path):
    config = RunConfig.load(tiny(agent, total_steps=48, checkpoint_every=16).to_dict(), {"agent_params": params})

    train(config, tmp_path / "whole", display=QUIET)
    train(
        config,
        tmp_path / "resumed",
        hooks=Hooks(iteration_callback=lambda agent: setattr(agent, "is_stopped", True)),
        display=QUIET,
    )
    early_weights = allocenv.load(tmp_path / "resumed").weights
    train(config, tmp_path / "resumed", display=QUIET)

    assert_same_weights(tmp_path / "whole", tmp_path / "resumed")
    trained = allocenv.load(tmp_path / "resumed")
    assert not torch.equal(trained.weights[f"{layer}.weight"], early_weights[f"{layer}.weight"])

    obs, _ = trained.make_env().reset(seed=0)
    assert obs["action_mask"][trained.predict(obs)[0]]


@pytest.mark.parametrize(
    ("agent", "params"), [("two_stage", {"network": Unreached}), ("ppo", {"policy": Policy, "width": DEFAULT_WIDTH})]
)
def test_a_lazy_layer_that_cannot_get_its_sizes_is_refused(agent, params, tiny_agent):
    with pytest.raises(allocenv.UserError, match=r"lazy layer.* sizes"):
        tiny_agent(agent, **params)

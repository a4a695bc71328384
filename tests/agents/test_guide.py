"""The example files of the guides to training work as these say."""

import re
from pathlib import Path

import numpy as np
import pytest
import torch

import allocenv
from allocenv.agents.two_stage import TwoStagePolicy
from allocenv.agents.two_stage.base_network import Widths
from allocenv.core.solving.rollout import rollout
from tests.support.paths import DOCS

PAGES = ("how_to/train", "how_to/change_one_thing")
GUIDE = "".join((DOCS / f"{page}.md").read_text("utf-8") for page in PAGES)
SHORT_TRAINING = {"train.total_steps": 64, "train.n_envs": 4, "train.n_eval_episodes": 1, "train.figures": False}


@pytest.fixture(autouse=True)
def _example_files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name, content in re.findall(r"```\w+\n# (\w+\.\w+)\n(.*?)```", GUIDE, re.S):
        Path(name).write_text(content)


@pytest.mark.slow
def test_a_custom_network_learns_and_acts_on_other_sizes():
    agent_params = {"network": "my_local:Local"}
    overrides = {"agent_params": agent_params}
    run = allocenv.train("small.toml", overrides=SHORT_TRAINING | overrides)

    initial_weights = allocenv.load(run / "checkpoints" / "step-0000000000").weights
    final_weights = allocenv.load(run / "checkpoints" / "last").weights
    for head in ("slot_head", "placement_head", "value_head"):
        assert not torch.equal(initial_weights[f"{head}.0.weight"], final_weights[f"{head}.0.weight"])

    results = allocenv.evaluate("vm", {"mine": run}, against=[], n_pms=14, max_moves=4, limit=2, seconds=0.01)
    assert results.to_pandas().valid.to_dict() == {"mine": True}


def test_a_subclass_of_the_built_in_network_acts_with_its_own_code():
    class Unchanged(allocenv.TwoStageNetwork):
        pass

    class WorstSlotFirst(allocenv.TwoStageNetwork):
        def slot_logits(self, encoding):
            return -super().slot_logits(encoding)

    problem = allocenv.make_problem("vm", n_pms=10, max_moves=4)
    instance = problem.sample_instance(np.random.default_rng(0))

    def objective_of(network_class):
        network = network_class(Widths.of(problem.sizes))
        network.load_state_dict(allocenv.load("vm_vmr2l").weights)
        (episode,) = rollout(problem, [instance], TwoStagePolicy(network.for_decoding()))
        return episode.cost

    assert objective_of(allocenv.TwoStageNetwork) == objective_of(Unchanged) < objective_of(WorstSlotFirst)


@pytest.mark.slow
def test_a_custom_algorithm_gets_its_own_and_its_inherited_arguments():
    overrides = SHORT_TRAINING | {"agent_params.initial_bonus": 0.02}
    run = allocenv.train("vm/my_algorithm:Cooling", overrides=overrides)

    model = allocenv.load(run).build().model

    assert model.initial_bonus == 0.02
    assert model.gamma == 1.0  # from vm/maskable_ppo
    assert model.n_epochs == 2  # allocenv's default for PPO

"""The files that docs/agents.md tells its reader to write."""

import re
from dataclasses import fields
from pathlib import Path

import numpy as np
import pytest
import torch

import allocenv
from allocenv.agents.config import TrainConfig
from allocenv.agents.two_stage import TwoStagePolicy
from allocenv.agents.two_stage.base_network import Widths
from allocenv.core.rollout import rollout
from tests.support.paths import DOCS

GUIDE = (DOCS / "agents.md").read_text()
SHORT = {"train.total_steps": 64, "train.n_envs": 4, "train.n_eval_episodes": 1, "train.figures": False}


@pytest.fixture(autouse=True)
def _files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name, content in re.findall(r"```\w+\n# (\w+\.\w+)\n(.*?)```", GUIDE, re.S):
        Path(name).write_text(content)


def test_every_training_setting_is_explained():
    assert [field.name for field in fields(TrainConfig) if f"`{field.name}`" not in GUIDE] == []


def test_an_own_network_imitates_learns_and_acts_on_other_sizes():
    own = {"network": "my_network:Local", "imitation_rounds": 1, "imitation_rows": 2}
    run = allocenv.train("small.toml", overrides=SHORT | {"agent_params": own})

    first, last = (allocenv.load(run / "checkpoints" / name).weights for name in ("step-0000000000", "last"))
    for head in ("slot_head", "placement_head", "value_head"):
        assert not torch.equal(first[f"{head}.0.weight"], last[f"{head}.0.weight"])

    table = allocenv.evaluate("vm", {"own": run}, against=[], n_pms=14, limit=2, seconds=0.01).to_pandas()
    assert table.valid.to_dict() == {"own": True, "own_sampled": True}


def test_a_subclass_of_the_built_in_network_acts_by_its_own_code():
    class Same(allocenv.TwoStageNetwork):
        pass

    class Contrary(allocenv.TwoStageNetwork):
        def slot_logits(self, encoding):
            return -super().slot_logits(encoding)

    problem = allocenv.make_problem("vm", n_pms=10, max_moves=4)
    costs = []
    for network_class in (allocenv.TwoStageNetwork, Same, Contrary):
        network = network_class(Widths.of(problem.sizes))
        network.load_state_dict(allocenv.load("vm_two_stage").weights)
        (episode,) = rollout(
            problem, [problem.sample_instance(np.random.default_rng(0))], TwoStagePolicy(network.for_decoding())
        )
        costs.append(episode.cost)

    assert costs[0] == costs[1] < costs[2]


def test_an_own_algorithm_gets_its_own_and_its_inherited_arguments():
    own = {"agent": "my_algorithm:Cooling", "agent_params.initial_bonus": 0.02}
    model = allocenv.load(allocenv.train("vm/maskable_ppo", overrides=SHORT | own)).build().model
    assert (model.initial_bonus, model.gamma, model.n_epochs) == (0.02, 1.0, 4)

"""`activation_fn` has no effect in a set policy, so a new one refuses it. A saved one still loads."""

import pytest
from sb3_contrib import QRDQN, MaskablePPO
from stable_baselines3 import DQN
from torch import nn

import allocenv
from allocenv.agents.sb3 import policies, policy_choice
from tests.support.training import SHORT_TRAINING, SMALL_PARAMS

ELU = {"activation_fn": nn.ELU}
SETTINGS = SMALL_PARAMS["budget"] | SHORT_TRAINING | {"agent_params.policy_kwargs.activation_fn": "torch.nn:ELU"}


def make_env():
    return allocenv.make_sb3("budget", **SMALL_PARAMS["budget"])


@pytest.mark.parametrize(
    ("algorithm", "policy"),
    [(MaskablePPO, policies.SetPolicy), (DQN, policies.SetQPolicy), (QRDQN, policies.SetQuantilePolicy)],
)
def test_a_new_policy_refuses_another_activation(algorithm, policy):
    with pytest.raises(allocenv.UserError, match="SetExtractor"):
        algorithm(policy, make_env(), policy_kwargs=ELU)


def test_a_new_run_refuses_it_before_anything_is_written(tmp_path):
    with pytest.raises(allocenv.UserError, match="activation_fn"):
        allocenv.train("budget/maskable_ppo", overrides=SETTINGS, out=tmp_path)

    assert not list(tmp_path.iterdir())


@pytest.mark.slow
def test_models_and_runs_that_were_saved_with_it_still_load(tmp_path, monkeypatch):
    with monkeypatch.context() as earlier_version:
        for module in (policies, policy_choice):
            earlier_version.setattr(module, "validate_activation", lambda name, kwargs: None)
        model = MaskablePPO(policies.SetPolicy, make_env(), policy_kwargs=ELU)
        run = allocenv.train("budget/maskable_ppo", overrides=SETTINGS, out=tmp_path, progress=False)
    model.save(tmp_path / "model.zip")
    model.policy.save(tmp_path / "policy.pth")

    policies.SetPolicy.load(tmp_path / "policy.pth")
    agents = {"zip": tmp_path / "model.zip", "model": MaskablePPO.load(tmp_path / "model.zip"), "run": run}
    results = allocenv.evaluate(
        "budget", agents, against=[], limit=1, progress=False, prompts=20, offered=10, passes=0.5
    )

    assert all(row.legal for row in results.rows)

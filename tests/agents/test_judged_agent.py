"""The agent that `evaluate` judges is the agent that the user gets."""

import numpy as np
import pytest
import torch
from sb3_contrib import MaskablePPO
from stable_baselines3 import DQN, PPO
from stable_baselines3.common.vec_env import VecNormalize

import allocenv
from allocenv.agents.config import RunConfig
from allocenv.agents.files.model_cards import model_cards
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.problems.registry import REGISTRY
from allocenv.utils.errors import UserError
from tests.support.training import SHORT_TRAINING, SMALL_PARAMS, untrained_agent

FLAT = {"policy": "MultiInputPolicy"}
CONFIGS = {
    "two_stage": {"agent": "two_stage"},
    "cma_es": {"agent": "cma_es"},
    "maskable_ppo": {"agent": "maskable_ppo"},
    "ppo": {"agent": "ppo"},
    "flat": {"agent": "maskable_ppo", "agent_params": FLAT},
    "dqn": {"agent": "dqn"},
    "recurrent_ppo": {"agent": "recurrent_ppo"},
}


def last_legal(obs):
    """On `storage`, this moves nothing; elsewhere it often waits or stops."""
    return len(obs["action_mask"]) - 1 - int(obs["action_mask"][::-1].argmax())


def first_legal(obs):
    """On `storage`, this admits every request."""
    return int(obs["action_mask"].argmax())


def earned(env, instance, predict):
    """Return the objective of a plain Gymnasium loop."""
    obs, info = env.reset(options={"instance": instance})
    state, is_over = None, False
    while not is_over:
        action, state = predict(obs, state)
        obs, _, terminated, truncated, info = env.step(action)
        is_over = terminated or truncated
    return info["metrics/objective"]


def assert_row_is_earned(problem, agent, predict):
    (instance,) = problem.validation_instances(1)
    if problem.instances_share_data:
        problem = problem.for_instances([instance])

    results = allocenv.evaluate(problem, {"mine": agent}, against=[], instances=[instance], progress=False)

    env = allocenv.make(problem, graph=allocenv.load(agent).graph)
    assert results.objective_label.natural(results.rows[0].objective) == pytest.approx(earned(env, instance, predict))


def own_predict(model):
    def predict(obs, state):
        masks = {"action_masks": obs["action_mask"].astype(bool)} if isinstance(model, MaskablePPO) else {}
        return model.predict(obs, state, deterministic=True, **masks)

    return predict


@pytest.mark.slow
@pytest.mark.parametrize("kind", CONFIGS)
@pytest.mark.parametrize("name", REGISTRY)
def test_the_row_of_a_run_and_of_its_model_is_what_their_own_predict_earns(name, kind):
    config = RunConfig.from_dict({"problem": name, "params": SMALL_PARAMS[name], **CONFIGS[kind]})
    trainable = untrained_agent(config.for_acting())
    generator = torch.Generator().manual_seed(0)
    weights = {key: 0.3 * torch.randn(old.shape, generator=generator) for key, old in trainable.weights().items()}
    if kind != "two_stage":  # its policy holds each tensor twice
        trainable.load_weights(weights)

    run = TrainedAgent(config, trainable.weights(), "run")
    assert_row_is_earned(trainable.problem, run, run.predict)
    if kind not in ("two_stage", "cma_es"):
        assert_row_is_earned(trainable.problem, trainable.model, own_predict(trainable.model))


@pytest.mark.slow
@pytest.mark.parametrize("function", [first_legal, last_legal])
@pytest.mark.parametrize("name", REGISTRY)
def test_the_row_of_a_function_is_what_it_earns(name, function):
    problem = allocenv.make_problem(name, **SMALL_PARAMS[name])
    assert_row_is_earned(problem, function, lambda obs, state: (function(obs), None))


@pytest.mark.slow
@pytest.mark.parametrize("name", model_cards())
def test_the_row_of_a_pretrained_agent_is_what_its_predict_earns(name):
    agent = allocenv.load(name)
    problem = agent.make_env(**SMALL_PARAMS[agent.config.problem]).problem
    assert_row_is_earned(problem, agent, agent.predict)


@pytest.mark.slow
def test_nothing_shields_a_storage_agent_that_admits_every_request():
    options = {"against": "slow_only,lru", "max_requests": 2000, "limit": 3, "progress": False}
    rows = allocenv.evaluate("storage", {"mine": first_legal}, **options).rows

    slow_only, mine = (
        np.array([row.objective for row in rows if row.method == name]) for name in ("slow_only", "mine")
    )
    assert (mine / slow_only).max() > 1.5


@pytest.mark.slow
def test_the_environment_of_a_run_is_the_one_on_which_it_is_judged(tmp_path):
    overrides = SHORT_TRAINING | {"params.n_tasks": 3, "params.step_limit": 60, "train_params.step_limit": 20}
    agent = allocenv.load(allocenv.train("task/maskable_ppo", overrides=overrides, out=tmp_path, progress=False))

    assert agent.make_env().problem == allocenv.make_problem("task", n_tasks=3, step_limit=60)
    assert agent.make_env(step_limit=30).problem.step_limit == 30


def normalised_envs():
    return VecNormalize(allocenv.make_sb3("vm", 2, **SMALL_PARAMS["vm"]), norm_obs_keys=["slots", "bins", "context"])


def test_a_model_that_has_lost_its_normalisation_is_refused_like_its_file(tmp_path):
    envs = normalised_envs()
    PPO(allocenv.SetPolicy, envs, n_steps=4, batch_size=8, n_epochs=1).learn(8).save(tmp_path / "model.zip")

    for source in (
        tmp_path / "model.zip",
        PPO.load(tmp_path / "model.zip"),
        PPO.load(tmp_path / "model.zip", envs.venv),
    ):
        with pytest.raises(UserError, match="was trained under VecNormalize"):
            allocenv.load(source)
    assert allocenv.load(PPO.load(tmp_path / "model.zip", envs)).normalizer is not None


def test_a_reloaded_off_policy_model_gets_the_warning_of_its_file(tmp_path, caplog):
    DQN(allocenv.SetQPolicy, normalised_envs(), buffer_size=8).save(tmp_path / "model.zip")

    allocenv.load(DQN.load(tmp_path / "model.zip"))

    assert "If it was trained under VecNormalize" in caplog.text

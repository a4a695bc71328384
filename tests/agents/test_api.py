"""Training, loading and evaluating through the public API."""

import json
import pickle
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch
from sb3_contrib import MaskablePPO
from stable_baselines3 import PPO
from stable_baselines3.common.vec_env import VecNormalize

import allocenv
from allocenv.agents.config import RunConfig
from allocenv.agents.files.model_cards import model_cards
from allocenv.agents.loading.export import export_run
from tests.support.paths import DATA
from tests.support.training import SMALL_PARAMS

PRETRAINED_AGENTS_AND_PROBLEMS = [(name, card["problem"]) for name, card in model_cards().items()]
SHORTER_EPISODES = {"storage": {"episode": 300}, "budget": {"prompts": 16}}


def play(agent, env, instance):
    """Return the objective that `predict` reaches, and check that every action is legal."""
    obs, info = env.reset(options={"instance": instance})
    state = None
    terminated = truncated = False
    while not (terminated or truncated):
        action, state = agent.predict(obs, state)
        obs, _, terminated, truncated, info = env.step(action)
        assert not info["illegal"]
    return info["metrics/objective"]


def objectives(results, name):
    return [results.objective_label.natural(row.objective) for row in results.final().rows if row.method == name]


def small_model(env, algorithm=MaskablePPO, policy=allocenv.SetPolicy):
    return algorithm(policy, env, n_steps=8, batch_size=8, n_epochs=1, seed=0).learn(16)


@pytest.mark.slow
@pytest.mark.parametrize(("name", "problem"), PRETRAINED_AGENTS_AND_PROBLEMS)
def test_a_pretrained_agent_scores_in_gymnasium_as_in_evaluate(name, problem):
    agent = allocenv.load(name)
    env = agent.make_env(problem, **SHORTER_EPISODES.get(problem, {}))
    instances = [env.problem.sample_instance(np.random.default_rng([777, index])) for index in range(2)]

    results = allocenv.evaluate(env.problem, {"agent": name}, against=[], instances=instances, seconds=0.01)
    assert [play(agent, env, instance) for instance in instances] == pytest.approx(objectives(results, "agent"))


@pytest.mark.slow
@pytest.mark.parametrize("problem", allocenv.PROBLEMS)
def test_an_sb3_model_is_trained_saved_loaded_and_compared_with_all_baselines(problem, tmp_path):
    model = small_model(allocenv.make_sb3(problem, 2, **SMALL_PARAMS[problem]))
    model.save(tmp_path / "model.zip")

    agents = {"maskable_ppo": model, "loaded": allocenv.load(tmp_path / "model.zip")}
    results = allocenv.evaluate(problem, agents, against="all", seconds=0.01, limit=1, **SMALL_PARAMS[problem])

    assert objectives(results, "loaded") == objectives(results, "maskable_ppo")
    assert results.to_pandas().valid.all()
    assert len(results.to_pandas()) > 4
    assert "loaded" in str(results)


@pytest.mark.data
def test_a_model_from_small_clusters_acts_on_the_real_one():
    model = small_model(allocenv.make("vm", **SMALL_PARAMS["vm"]), PPO)
    table = allocenv.evaluate("vm", {"ppo": model}, against="greedy", instances="medium", max_moves=3).to_pandas()
    assert table.valid["ppo"]


@pytest.mark.slow
def test_a_module_a_function_and_a_predictor_make_the_same_choices():
    class Scores(torch.nn.Module):
        def forward(self, obs):
            return obs["placements" if obs["stage"] else "slots"].sum(-1)

    def function(obs):
        scores = Scores()({key: torch.as_tensor(array) for key, array in obs.items()})
        return np.where(obs["action_mask"][: len(scores)], scores, -np.inf).argmax()

    class Predictor:
        def predict(self, obs, state=None, episode_start=None, deterministic=True):
            assert (state or 0) % 2 == obs["stage"]
            return function(obs), (state or 0) + 1

    results = allocenv.evaluate("vm", [Scores(), function, Predictor()], against=[], **SMALL_PARAMS["vm"])
    assert objectives(results, "Scores") == objectives(results, "function") == objectives(results, "Predictor")
    assert results.to_pandas().valid.all()


def test_an_agent_that_acts_illegally_is_not_valid():
    results = allocenv.evaluate("vm", {"illegal": lambda obs: 10**6}, against="greedy", limit=2, **SMALL_PARAMS["vm"])
    assert results.to_pandas().valid.to_dict() == {"greedy": True, "illegal": False}


def test_an_agent_that_crashes_after_its_warm_up_invalidates_only_its_own_row():
    remaining_calls = iter(range(20))

    def crashing(obs):
        next(remaining_calls)
        return obs["action_mask"].argmax()

    results = allocenv.evaluate("vm", crashing, against="greedy", **SMALL_PARAMS["vm"])

    assert results.to_pandas().valid.to_dict() == {"greedy": True, "crashing": False}
    assert "StopIteration" in str(results)


def test_predict_takes_a_batch_whose_rows_are_at_different_stages():
    agent = allocenv.load("vm_two_stage")
    env = agent.make_env(n_pms=6)
    first, _ = env.reset(seed=0)
    second, *_ = env.step(agent.predict(first)[0])

    actions, _ = agent.predict({key: np.stack([first[key], second[key]]) for key in first})
    assert actions.tolist() == [agent.predict(first)[0], agent.predict(second)[0]]

    with pytest.raises(ValueError, match="without two_step=False"):
        agent.predict(allocenv.make("vm", n_pms=6, two_step=False).reset()[0])


@pytest.mark.slow
def test_normalised_observations_are_normalised_again_or_refused(tmp_path):
    keys = ["slots", "bins", "context", "placements"]
    envs = VecNormalize(allocenv.make_sb3("vm", 16, **SMALL_PARAMS["vm"]), norm_obs_keys=keys)
    model = small_model(envs)
    expected, _ = model.predict(envs.reset(), deterministic=True)
    np.testing.assert_array_equal(allocenv.load(model).predict(envs.get_original_obs())[0], expected)

    model.save(tmp_path / "model.zip")
    with pytest.raises(ValueError, match="VecNormalize"):
        allocenv.load(tmp_path / "model.zip")


@pytest.mark.slow
def test_a_run_its_checkpoint_its_export_and_its_pickle_are_the_same_agent(tiny, tmp_path):
    run = allocenv.train(tiny("stable_baselines3:DQN", n_eval_episodes=1).to_dict(), out=tmp_path, progress=False)
    agents = {
        "run": run,
        "checkpoint": run / "checkpoints" / "best",
        "export": export_run(Path(run), "best", "exported", tmp_path),
        "pickle": pickle.loads(pickle.dumps(allocenv.load(run))),  # as Ray sends it
    }
    results = allocenv.evaluate("vm", agents, against=[], n_pms=3, max_moves=4)

    assert results.params == {"n_pms": "3", "max_moves": "4"}
    assert all(objectives(results, name) == objectives(results, "run") for name in agents)


@pytest.mark.slow
def test_an_export_requires_the_preset_in_effect_if_its_config_names_none(tmp_path):
    overrides = SMALL_PARAMS["task"] | {"train.total_steps": 2, "train.n_envs": 2, "train.n_eval_episodes": 1}
    run = allocenv.train("task/preassign", overrides=overrides, out=tmp_path, progress=False)

    file = export_run(Path(run), "best", "exported", tmp_path, only=["preset"])

    assert json.loads(file.with_suffix(".json").read_text())["offer"]["params"] == {"preset": "rbf"}


@pytest.mark.slow
def test_fine_tuning_starts_from_the_weights_and_resumes_without_them(tiny, tmp_path):
    model = small_model(allocenv.make("vm", n_pms=5))
    model.save(tmp_path / "model.zip")
    config = tiny(total_steps=16, n_eval_episodes=1).to_dict()
    options = {"init": tmp_path / "model.zip", "overrides": {"agent_params.width": 32}, "out": tmp_path}

    run = allocenv.train(config, **options)
    initial = allocenv.load(run / "checkpoints" / "step-0000000000").weights
    torch.testing.assert_close(initial, dict(model.policy.state_dict()))

    (tmp_path / "model.zip").unlink()
    assert allocenv.train(config, **options) == run


@pytest.mark.slow
def test_an_evaluation_ignores_the_training_parameters_but_mentions_them(tiny, tmp_path):
    run = allocenv.train(tiny(total_steps=16, n_eval_episodes=1).to_dict(), out=tmp_path, progress=False)

    results = allocenv.evaluate("vm", run, against=[], limit=1, max_moves=4)

    assert results.methods == [Path(run).name]
    assert results.params == {"max_moves": "4"}
    assert f"The training episodes of {Path(run).name} had n_pms=3." in results.to_markdown().replace("\\", "")


@pytest.mark.slow
def test_a_file_is_evaluated_once_and_leakage_is_flagged(tiny, tmp_path):
    snapshot = DATA / "vm" / "bytedance.json"
    config = tiny(total_steps=16, n_eval_episodes=1).to_dict() | {"params": {"source": snapshot, "max_moves": 2}}
    run = allocenv.train(config, out=tmp_path)

    results = allocenv.evaluate("vm", {"own": run}, against="greedy", instances=snapshot, max_moves=2)

    assert len(results.labels) == 1
    assert results.warnings == {"own": "TRAINED ON THESE INSTANCES"}


def test_storage_is_evaluated_on_the_source_that_was_named():
    results = allocenv.evaluate("storage", against="lru", source="like_hm_1", **SMALL_PARAMS["storage"])
    assert {label.split("-")[0] for label in results.labels} == {"like_hm_1"}


@pytest.mark.parametrize("problem", allocenv.PROBLEMS)
def test_every_problem_has_a_config_by_its_name(problem):
    assert RunConfig.load(problem).problem == problem


def test_a_loaded_agent_is_rebuilt_for_other_rules_of_the_same_size():
    agent = allocenv.load("vm_two_stage")
    first = agent.config.make_problem()
    second = replace(first, max_moves=first.max_moves + 1)
    assert first.sizes == second.sizes

    assert agent.build(first) is agent.build(replace(first))
    assert agent.build(second).problem == second


def test_errors_name_keyword_arguments():
    with pytest.raises(ValueError, match="`seconds`: expected a positive number up to 1,000,000"):
        allocenv.evaluate("vm", seconds=2e6)
    with pytest.raises(ValueError, match="`address`: requires `engine='ray'`"):
        allocenv.evaluate("vm", address="there:6379")

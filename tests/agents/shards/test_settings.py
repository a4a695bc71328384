"""`--widen`, and what shards refuse."""

from pathlib import Path

import pytest

import allocenv
from allocenv.agents.config import RunConfig
from allocenv.agents.shards.settings import shard_config, widened
from benchmarks.leaderboard.cells import LARGE_CONFIGS


class OwnUpdate(allocenv.PPO):
    def train(self):
        super().train()


class OwnEpoch(allocenv.PPO):
    def _train_epoch(self, history):
        return super()._train_epoch(history)


class OwnIteration(allocenv.TwoStageAgent):
    def run_iteration(self):
        super().run_iteration()


@pytest.mark.parametrize(("factor", "rate"), [(1, 0.006), (4, 0.012), (16, 0.018)])
def test_a_wider_config_has_more_data_and_a_higher_rate(factor, rate):
    config = widened(RunConfig.load("missions"), factor)

    train = config.train
    assert (train.shards, train.n_envs, train.total_steps) == (factor, factor * 48, factor * 500_000)
    assert (config.agent_params.batch_size, train.learning_rate) == (factor * 200, rate)


@pytest.mark.parametrize("name", LARGE_CONFIGS.values())
def test_a_large_config_can_use_eight_cores_in_both_ways(name):
    n_envs = RunConfig.load(name).train.n_envs

    assert shard_config(widened(RunConfig.load(name), 8)).train.n_envs == n_envs
    assert shard_config(RunConfig.load(name, {"train.shards": 8})).train.n_envs == n_envs // 8


@pytest.mark.slow
def test_a_users_problem_widens_only_ppo_and_its_stored_config_is_the_same_run(cli, succeeds, fails):
    small = ("--steps", 100, "--set", "n_periods=5", "--set", "train.figures=false", "--no-progress")
    small += ("--set", "name=mine")  # without a name, other settings would get a folder of their own
    succeeds("train", "allocenv.examples.inventory:Inventory", "--widen", 2, *small)

    (file,) = Path("runs").rglob("config.toml")
    config = RunConfig.load(file)
    assert (config.train.shards, config.train.n_envs, config.train.total_steps) == (2, 96, 200)
    assert "Nothing to train" in cli("train", file)[2]
    assert "which --widen sets" in fails("train", "allocenv.examples.inventory:Inventory", "--widen", 3, *small)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("vm/cma_es --widen 2", "shards do not work with the agent cma_es"),
        ("vm/stable_baselines3:DQN --set train.shards=2", "the agent stable_baselines3:DQN"),
        ("vm --widen 2 --set train.device=cuda", "train.device=cuda, but only on the CPU"),
        ("vm --widen 2 --set agent_params.ppo_variants=[{seed=1}]", "agent_params.ppo_variants"),
        ("vm --set train.shards=3", "divides train.n_envs, 32"),
        ("vm --set train.shards=32", "at most half a minibatch of 54"),
        ("vm --set train.shards=8 --set agent_params.group_size=8", "whole groups"),
    ],
)
def test_what_shards_cannot_do_is_refused(fails, arguments, message):
    assert message in fails("train", *arguments.split())


@pytest.mark.parametrize(
    ("overrides", "method"),
    [
        ({"agent_params.algorithm": OwnUpdate}, "train"),
        ({"agent_params.algorithm": OwnEpoch}, "_train_epoch"),
        ({"agent": OwnIteration}, "run_iter"),
    ],
)
def test_a_method_that_shards_would_not_call_is_refused(overrides, method, tmp_path):
    with pytest.raises(allocenv.UserError, match=f"would not call its {method}"):
        allocenv.train("vm", overrides=overrides, widen=2, out=tmp_path)

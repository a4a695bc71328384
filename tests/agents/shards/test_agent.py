"""What shards compute, in one process."""

from collections import defaultdict

import pytest
import torch
from stable_baselines3.common.logger import Logger

import allocenv
from allocenv.agents.config import RunConfig
from allocenv.agents.sb3.ppo import evaluate_samples
from allocenv.agents.shards.agent import ShardedAgent
from allocenv.agents.shards.rank import Rank, rank_count
from allocenv.agents.training.loop import QUIET, Hooks, train
from tests.support.sharded import sharded_config
from tests.support.training import assert_same_weights

AGENTS = ["two_stage", "graph", "ppo", "maskable_ppo"]


class ConstantLoss(allocenv.PPO):
    def loss(self, batch):
        return 0 * batch.values.sum()


class NoisyDescent(torch.optim.SGD):
    def step(self):
        for parameter in self.param_groups[0]["params"]:
            parameter.data += 0.01 * torch.randn_like(parameter)


def with_params(config, **agent_params):
    return RunConfig.load(config.to_dict(), {"agent_params": agent_params})


def after_an_iteration(config):
    """Return an agent, and whether its weights have changed."""
    agent = ShardedAgent(config, config.make_problem(), Logger(None, []))
    before = [weight.clone() for weight in agent.weights().values()]
    agent.run_iteration()
    return agent, not all(map(torch.equal, before, agent.weights().values(), strict=True))


@pytest.mark.slow
def test_an_update_is_that_of_one_network_on_the_samples_of_all_shards():
    plain_descent = {"optimizer": "torch.optim:SGD", "optimizer_kwargs": {}, "max_grad_norm": 1e9}
    config = with_params(sharded_config(), batch_size=1_000, n_epochs=3, **plain_descent)
    rank, twin = (Rank(config, config.make_problem()) for _ in range(2))

    iteration = rank.iterate(0, twin.shards[0].agent.weights())

    lengths = [shard.collect_rollout(0) for shard in twin.shards]
    model = twin.shards[0].model
    for _ in range(3):
        model.policy.optimizer.zero_grad()
        for shard, length in zip(twin.shards, lengths, strict=True):
            (samples,) = shard.model.rollout_buffer.get()
            loss, _ = model.recorded_loss(evaluate_samples(model, samples), defaultdict(list))
            (loss * length / sum(lengths)).backward()
        model.policy.optimizer.step()

    assert len(set(lengths)) > 1
    assert iteration.step == sum(lengths)
    torch.testing.assert_close(iteration.weights, twin.shards[0].agent.weights(), rtol=0, atol=1e-6)


@pytest.mark.slow
@pytest.mark.parametrize("batch_size", [6, 40])
def test_an_epoch_uses_every_step_once_although_the_rollouts_differ_in_length(batch_size, monkeypatch):
    sizes = []

    def count_samples(model, samples):
        sizes.append(len(samples.actions))
        return evaluate_samples(model, samples)

    monkeypatch.setattr("allocenv.agents.shards.shard.evaluate_samples", count_samples)
    agent, _ = after_an_iteration(with_params(sharded_config(), batch_size=batch_size, n_epochs=1, target_kl=1e3))

    assert sum(sizes) == agent.steps_done


def test_no_two_shards_play_the_same_instances_even_in_runs_of_consecutive_seeds(tiny):
    configs = [RunConfig.load(tiny(shards=2).to_dict(), seed=seed) for seed in (0, 1)]
    shards = [shard for config in configs for shard in Rank(config, config.make_problem()).shards]

    assert len({shard.model._last_obs["slots"].tobytes() for shard in shards}) == 4


@pytest.mark.slow
@pytest.mark.parametrize("agent", AGENTS)
def test_a_resumed_run_has_the_weights_of_an_unbroken_one(tiny, tmp_path, agent):
    def stop_halfway(trainable):
        assert isinstance(trainable, ShardedAgent)
        trainable.is_stopped = trainable.steps_done == 32

    config = tiny(agent, shards=2)
    train(config, tmp_path / "whole", display=QUIET)
    assert not train(config, tmp_path / "broken", hooks=Hooks(iteration_callback=stop_halfway), display=QUIET).finished
    train(config, tmp_path / "broken", display=QUIET)

    assert_same_weights(tmp_path / "whole", tmp_path / "broken")


@pytest.mark.parametrize("name", AGENTS)
def test_shards_log_what_a_plain_training_does(tiny, tiny_agent, name):
    plain = tiny_agent(name)
    plain.run_iteration()

    sharded, has_learned = after_an_iteration(tiny(name, shards=2))

    assert has_learned
    assert sharded.decisions_done == plain.decisions_done
    assert len(sharded.agent.recent_episodes) >= 2
    assert sharded.logger.name_to_excluded == plain.logger.name_to_excluded


def test_a_users_loss_is_used_and_its_idle_weights_are_named(tiny, log):
    _, has_learned = after_an_iteration(with_params(tiny("two_stage", shards=2), algorithm=ConstantLoss))

    assert not has_learned
    assert log.text.count("get no gradient") == 1


def test_a_random_optimiser_does_not_depend_on_the_generators_of_its_process(tiny):
    config = with_params(tiny(shards=2), optimizer=NoisyDescent)

    def weights_with(process_seed):
        rank = Rank(config, config.make_problem())
        torch.manual_seed(process_seed)
        return rank.iterate(0, rank.shards[0].agent.weights()).weights

    torch.testing.assert_close(weights_with(1), weights_with(2), rtol=0, atol=0)


def test_an_update_stops_at_the_target_kl(tiny):
    agent, _ = after_an_iteration(with_params(tiny(shards=2), target_kl=1e-8, n_epochs=9))

    assert agent.logger.name_to_value["train/n_updates"] == 2


@pytest.mark.parametrize(("n_shards", "n_processes", "n_ranks"), [(4, 0, 1), (4, 3, 2), (4, 32, 4), (5, 4, 3)])
def test_no_rank_is_started_that_would_save_no_time(n_shards, n_processes, n_ranks):
    assert rank_count(n_shards, n_processes) == n_ranks


def test_the_learning_rate_of_the_shards_decays_with_the_whole_training():
    config = sharded_config(learning_rate=0.01, learning_rate_decay=True)
    rank = Rank(config, config.make_problem())

    rank.iterate(config.train.total_steps // 2, rank.shards[0].agent.weights())

    assert rank.shards[0].model.policy.optimizer.param_groups[0]["lr"] == pytest.approx(0.005)


def test_the_generators_of_a_shard_go_on_where_they_have_stopped():
    config = sharded_config()
    shard, *_ = Rank(config, config.make_problem()).shards

    draws = set()
    for _ in range(2):
        with shard.own_generators():
            draws.add(torch.rand(()).item())

    assert len(draws) == 2

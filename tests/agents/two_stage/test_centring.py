"""Rewards that are centred on the work that is left: when that begins, what it computes, and what it cures."""

import json
from dataclasses import dataclass, replace

import numpy as np
import pytest
import torch

import allocenv
from allocenv.agents.config import RunConfig
from allocenv.agents.shards.rank import Rank
from allocenv.agents.training.reward_scale import measure_reward_scale, with_reward_scale
from allocenv.agents.two_stage.beam import Beam
from allocenv.agents.two_stage.decoding import GraphDecodable, Scores, TwoStagePolicy
from allocenv.agents.two_stage.episode_groups import GroupBuffer
from tests.support.desk import SERVE, WAIT, Jobs
from tests.support.training import assert_same_weights, current_values, untrained_agent

JOBS = "tests.support.desk:Jobs/two_stage"
GROUP_SIZE = 2
N_STEPS = 10
SMALL = {
    "n_jobs": 25,
    "train": {"n_envs": 4, "figures": False, "n_eval_episodes": 2, "eval_every": 10_000, "checkpoint_every": 1},
    "agent_params": {"group_size": GROUP_SIZE, "n_steps": N_STEPS, "batch_size": 20, "width": 8},
}


@pytest.fixture(autouse=True)
def _in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def small_config(problem=JOBS, **changes):
    return RunConfig.load(problem, SMALL | changes)


def weights_after_training(config, n_iterations):
    agent = untrained_agent(config)
    for _ in range(n_iterations):
        agent.run_iteration()
    return list(agent.weights().values())


@dataclass(frozen=True)
class DeadEnd(Jobs):
    """Its episodes end with five jobs left."""

    def view(self, desk):
        view = super().view(desk)
        return replace(view, legal=view.legal & (view.missing > 5))


@pytest.mark.parametrize("network", ["graph", "tree"])
def test_each_job_is_refunded_the_average_cost_of_its_group(network, monkeypatch):
    config = small_config(n_jobs=3, **{"agent_params.network": network})  # so that episodes end, and start again
    agent, plain_agent = untrained_agent(config), untrained_agent(config)
    torch.manual_seed(0)
    agent.collect_rollout()

    monkeypatch.setattr(GroupBuffer, "centre_rewards", lambda self: None)
    torch.manual_seed(0)
    plain_agent.collect_rollout()

    buffer, plain_rewards = agent.model.rollout_buffer, plain_agent.model.rollout_buffer.rewards
    serves = buffer.is_played & (buffer.actions[..., -1] == SERVE)
    assert 0 < serves.sum() < buffer.is_played.sum() < serves.size
    for rows in (slice(0, GROUP_SIZE), slice(GROUP_SIZE, None)):
        reward_per_job = plain_rewards[:, rows].sum() / serves[:, rows].sum()
        expected = plain_rewards[:, rows] - reward_per_job * serves[:, rows]
        np.testing.assert_allclose(buffer.rewards[:, rows], expected, atol=1e-4)


@pytest.mark.parametrize("waits_from", [0, 25])
def test_lambda_decays_once_for_each_job_however_many_waits_come_between(waits_from):
    settings = {"agent_params.gae_lambda": 0.9, "agent_params.gamma": 0.97}
    agent = untrained_agent(small_config(waits_from=waits_from, **settings))
    buffer = agent.model.rollout_buffer

    for _ in range(2):  # no episode ends in these
        agent.collect_rollout()
        jobs_per_step = np.mean(buffer.actions[..., -1] == SERVE)
        assert (jobs_per_step < 1) == (waits_from == 0)

        # The generalised advantage estimate by its definition (Schulman et al., 2016, equation 16).
        values = np.vstack([buffer.values, current_values(agent)])
        errors = buffer.rewards + 0.97 * values[1:] - values[:-1]
        weights = (0.97 * 0.9**jobs_per_step) ** np.arange(N_STEPS)
        advantages = np.array([weights[: N_STEPS - step] @ errors[step:] for step in range(N_STEPS)])

        partners = np.arange(agent.config.train.n_envs) ^ 1
        np.testing.assert_allclose(buffer.advantages, advantages - advantages[:, partners], atol=1e-3)


def test_a_dead_end_is_refunded_as_much_work_as_a_whole_plan():
    agent = untrained_agent(small_config(f"{__name__}:DeadEnd/two_stage", n_jobs=8, waits_from=8))
    agent.collect_rollout()

    assert agent.model.rollout_buffer.work_done[:3, 0].tolist() == [1, 1, 6]


@pytest.mark.slow
@pytest.mark.parametrize("changes", [{"waits_from": 25}, {"counts": "flag"}, {"counts": "queue"}], ids=str)
def test_nothing_changes_without_a_wait_or_without_a_count_of_the_work(changes):
    with_missing, without = small_config(**changes), small_config(**changes | {"counts": "nothing"})

    assert all(
        map(torch.equal, weights_after_training(with_missing, 6), weights_after_training(without, 6), strict=True)
    )
    assert measure_reward_scale(with_missing.make_problem(), N_STEPS) == measure_reward_scale(without.make_problem())


def test_it_begins_with_the_first_wait_however_late_and_stays_on():
    agent = untrained_agent(small_config(waits_from=2 * N_STEPS))

    is_on = []
    for _ in range(5):  # the last one plays the beginning of new episodes
        agent.collect_rollout()
        is_on.append(agent.centres_rewards)

    assert is_on == [False, False, True, True, True]


def test_the_unit_of_the_rewards_shrinks_from_an_episode_to_a_rollout():
    config = small_config(waits_from=23)  # at most two waits
    problem = config.make_problem()

    scale = with_reward_scale(config, problem, None).train.reward_scale

    assert scale == pytest.approx(measure_reward_scale(replace(problem, counts="nothing")) * N_STEPS / 27)


def test_an_agent_without_groups_keeps_its_unit_and_gets_a_note(caplog):
    config = small_config(n_jobs=24, **{"agent_params.group_size": 1})
    problem = config.make_problem()

    scale = with_reward_scale(config, problem, None).train.reward_scale

    assert scale == measure_reward_scale(replace(problem, counts="nothing"))
    assert "a choice to wait" in caplog.text


def test_one_shards_wait_makes_all_shards_centre():
    config = small_config(waits_from=25, **{"train.shards": 2})
    rank = Rank(config, config.make_problem())
    weights = rank.shards[0].agent.weights()
    assert not rank.iterate(0, weights).centres_rewards

    rank.shards[1].agent.env.tally.n_waits = 1

    assert rank.iterate(40, weights).centres_rewards
    assert all(shard.agent.centres_rewards for shard in rank.shards)


@pytest.mark.slow
@pytest.mark.parametrize(("network", "shards"), [("graph", 1), ("tree", 2)])
def test_a_run_that_is_resumed_between_waits_has_the_weights_of_an_unbroken_one(network, shards):
    """It stops in the fourth rollout, which begins new episodes, so the next one has no wait of its own."""
    constant = {"train.learning_rate_decay": False, "agent_params.ent_coef_decay": False}
    overrides = SMALL | constant | {"waits_from": 22, "agent_params.network": network, "train.shards": shards}

    def train(steps, out):
        return allocenv.train(JOBS, overrides=overrides | {"train.total_steps": steps}, out=out, progress=False)

    train(110, "resumed")
    resumed, unbroken = train(200, "resumed"), train(200, "unbroken")

    assert_same_weights(resumed, unbroken)
    assert json.loads((resumed / "run.json").read_text())["centres_rewards"]


@pytest.mark.slow
@pytest.mark.parametrize(("counts", "is_on"), [("work", True), ("nothing", False)])
def test_a_run_says_whether_it_has_centred(counts, is_on, cli, tmp_path):
    settings = [f"counts={counts}", "n_jobs=5", "train.figures=false", "train.n_envs=8", "agent_params.n_steps=5"]

    _, _, err = cli("train", JOBS, "--steps", 40, *(word for setting in settings for word in ("--set", setting)))

    (manifest,) = tmp_path.rglob("run.json")
    assert json.loads(manifest.read_text())["centres_rewards"] == ("were centred" in err) == is_on


class CentredCritic(GraphDecodable):
    """It prefers to wait, and knows that the work that is left will cost just the average."""

    def score(self, graph, n_slots, n_placements):
        has_waited = graph.context[:, 0] > 0
        logits = np.zeros((graph.n_rows, n_placements), np.float32)
        logits[:, WAIT] = np.where(has_waited, -1e30, 0.1)
        return Scores(np.zeros((graph.n_rows, n_slots), np.float32), lambda slots: logits, lambda: 0.0 * has_waited)


@pytest.mark.parametrize(("is_centred", "finds_optimum"), [(True, True), (False, False)])
def test_a_beam_does_not_take_a_plan_that_has_waited_for_a_cheap_one(is_centred, finds_optimum):
    policy = TwoStagePolicy(CentredCritic(), has_critic=True, is_centred_by_waits=is_centred)
    beam = Beam(policy, Jobs(n_jobs=12), np.full(12, 10.0))

    while not beam.is_finished:
        beam.advance(width=5)

    assert (beam.best.objective == 120) == finds_optimum


@pytest.mark.long
@pytest.mark.parametrize(("sign", "best_place"), [(1, SERVE), (-1, WAIT)], ids=["useless wait", "paying wait"])
def test_ppo_learns_whether_to_wait_on_long_episodes(sign, best_place):
    overrides = {"job_cost": 10.0 * sign, "wait_cost": 2.0 * sign, "train.total_steps": 12_000}
    config = RunConfig.load(JOBS, overrides)
    agent = untrained_agent(with_reward_scale(config, config.make_problem(), None))
    agent.standardise_features()

    while not agent.is_finished:
        agent.run_iteration()

    places = agent.model.rollout_buffer.actions[..., -1]
    waits_per_job = (places == WAIT).sum() / (places == SERVE).sum()
    assert waits_per_job == pytest.approx(1 if best_place == WAIT else 0, abs=0.2)

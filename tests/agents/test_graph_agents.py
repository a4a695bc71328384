"""Agents that read the graph, ours and a user's, get it wherever they act, and are refused where there is none."""

from dataclasses import replace
from unittest.mock import patch

import numpy as np
import pytest
import torch
from stable_baselines3.common.evaluation import evaluate_policy

import allocenv
from allocenv.agents.acting.agent import ObservationPolicy
from allocenv.agents.config import RunConfig
from allocenv.agents.solvers.pretrained import pretrained_solvers
from allocenv.agents.training.validation import Validation
from allocenv.core.solving.rollout import rollout
from allocenv.problems.vm.observation.graph.schema import SCHEMA
from tests.support.graph_knapsack import GraphKnap
from tests.support.training import SHORT_TRAINING, train_briefly, untrained_agent

SMALL = {"n_pms": 6, "max_moves": 3}


def first_decision(obs):
    return obs["graph"].decisions()[0, obs["stage"].item()]


first_decision.graph = True


class FirstDecisionModule(torch.nn.Module):
    graph = True

    def forward(self, obs):
        return first_decision(obs)


class FirstDecision(allocenv.Agent):
    """It fails on an episode that has ended, since that has no decision."""

    graph = True

    def __init__(self):
        super().__init__("first")
        self.batch_sizes = set()

    def act(self, obs, state, episode_start, deterministic):
        self.batch_sizes.add(obs["graph"].n_rows)
        return np.array([obs["graph"].decisions(row)[0, stage] for row, (stage,) in enumerate(obs["stage"])]), None


class ExtraFeature(allocenv.PROBLEMS["vm"]):
    def extra_bin_features(self, obs, state):
        return {"VMs": state["alloc.n_held"] / 20}


class OtherGraph(allocenv.PROBLEMS["vm"]):
    graph_schema = replace(SCHEMA, context=SCHEMA.context[::-1])


class WithoutBins(GraphKnap):
    def write_graph(self, state, out, n_rows):
        for row in range(n_rows):
            out.finish_row(row)

    def extra_bin_features(self, obs, state):
        return {"room": state["room"]}


def test_a_users_agents_get_the_graph_in_batches_of_limited_size(monkeypatch):
    monkeypatch.setattr("allocenv.core.solving.rollout.MAX_GRAPH_SLOTS", 4 * GraphKnap().sizes.slots)
    agent = FirstDecision()
    agents = [agent, first_decision, FirstDecisionModule(), lambda obs: obs["action_mask"].argmax()]

    table = allocenv.evaluate(GraphKnap(), agents, against=[], limit=6).to_pandas()

    assert table.valid.tolist() == [True] * 4
    assert table.objective.nunique() == 1
    assert max(agent.batch_sizes) == 4


@pytest.mark.slow
def test_a_validation_builds_no_graph_of_all_its_instances(tiny_agent, monkeypatch):
    agent = tiny_agent("graph")
    validation = Validation(agent.problem, 3)
    monkeypatch.setattr("allocenv.core.solving.rollout.MAX_GRAPH_SLOTS", 2 * agent.problem.sizes.slots)

    with patch.object(allocenv.Batch, "graph", autospec=True, side_effect=allocenv.Batch.graph) as build:
        validation(agent.policy())
    assert {call.args[0].n for call in build.call_args_list} == {2, 1}


def test_an_idle_row_shows_the_graph_of_a_running_episode():
    problem = GraphKnap()
    episodes = rollout(problem, problem.validation_instances(6), ObservationPolicy(FirstDecision()))

    assert len({len(episode.actions) for episode in episodes}) > 1
    assert all(episode.valid for episode in episodes)


def test_predict_needs_a_graph_of_as_many_rows_as_the_arrays():
    agent = allocenv.load("vm_two_stage")
    obs, _ = allocenv.make_vec("vm", 2, graph=True, **SMALL).reset(seed=0)
    single_obs, _ = agent.make_env(**SMALL).reset(seed=0)
    np.testing.assert_allclose(agent.action_probabilities(obs)[0], agent.action_probabilities(single_obs), atol=1e-4)

    with pytest.raises(allocenv.UserError, match="a graph of 2 rows"):
        agent.predict(obs | {"graph": single_obs["graph"]})
    with pytest.raises(allocenv.UserError, match=r"gym.make\(ID, graph=True\)"):
        agent.predict(allocenv.make("vm", **SMALL).reset(seed=0)[0])


def test_the_pretrained_agent_plays_the_same_episode_from_observations_alone():
    agent = allocenv.load("vm_two_stage")
    env = agent.make_env(n_pms=20, max_moves=8)
    (instance,) = env.problem.validation_instances(1)
    (episode,) = rollout(env.problem, [instance], agent.policy(env.problem))

    obs, info = env.reset(options={"instance": instance})
    for expected_action in episode.actions.ravel():
        assert agent.predict(obs)[0] == expected_action
        obs, *_, info = env.step(expected_action)

    assert info["metrics/gain"] > 0


def test_an_agent_on_arrays_acts_in_an_environment_with_a_graph(tiny_agent):
    obs, _ = allocenv.make("vm", graph=True, **SMALL).reset(seed=0)
    assert obs["action_mask"][tiny_agent("ppo").actor().predict(obs)[0]]


def test_sb3_evaluates_a_model_in_an_environment_with_a_graph(tiny_agent):
    model = tiny_agent("graph").model
    env = allocenv.make("vm", graph=True, **SMALL)
    infos = []

    evaluate_policy(model, env, 2, warn=False, callback=lambda variables, _: infos.append(variables["info"]))

    assert {bool(info["illegal"]) for info in infos} == {False}


def test_a_new_feature_of_our_graph_leaves_out_only_the_agent_that_reads_it(monkeypatch):
    monkeypatch.setattr("allocenv.problems.vm.problem.SCHEMA", replace(SCHEMA, context=(*SCHEMA.context, "new")))
    assert pretrained_solvers(allocenv.make_problem("vm")).keys() & {"two_stage", "vmr2l"} == {"vmr2l"}


@pytest.mark.parametrize("variant", [ExtraFeature, OtherGraph])
def test_the_pretrained_agent_never_reads_the_graph_of_a_variant(variant):
    problem = variant(**SMALL)
    assert "two_stage" not in pretrained_solvers(problem)

    with pytest.raises(allocenv.UserError, match="was trained on"):
        allocenv.load("vm_two_stage").predict(allocenv.make(problem, graph=True).reset(seed=0)[0])


@pytest.mark.parametrize(
    ("overrides", "message"),
    [
        ({"problem": WithoutBins}, r"describes a bin, .* Set agent_params\.network=tree"),
        ({"agent_params.algorithm": "stable_baselines3:PPO"}, "no loss for item rewards"),
    ],
)
def test_a_change_that_the_graph_network_cannot_follow_is_refused(overrides, message):
    tables = {"problem": GraphKnap, "agent": "two_stage", "agent_params": {"network": "graph"}}
    config = RunConfig.load(tables, overrides)

    with pytest.raises(allocenv.UserError, match=message):
        untrained_agent(config).validate_settings()


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("train vm --set objective=empty --set agent_params.network=graph", "no graph for the objective empty"),
        (
            "train vm --set agent_params.optimizer=adam --set agent_params.optimizer_kwargs.renew_every=3",
            "or {} for none",
        ),
        ("train vm --init vm_vmr2l", "weights of the same agent, network"),
        ("evaluate vm --agent vm_two_stage --set objective=empty --limit 1", "vm_two_stage: the agent reads a graph"),
        ("evaluate vm --agent vm_vmr2l --sampled --beam --limit 1", "--beam: needs a two-stage agent with a critic"),
    ],
)
def test_what_cannot_work_ends_in_one_line(fails, command, message):
    assert message in fails(*command.split(), "--set", "n_pms=6")


@pytest.mark.slow
def test_a_run_starts_from_the_pretrained_agent_and_is_exported(succeeds):
    run = train_briefly(SHORT_TRAINING, "vm", init="vm_two_stage")
    succeeds("export", "weights", run, "--name", "mine", "--which", "step-0000000000")
    exported = allocenv.load("out/weights/mine.safetensors")

    assert exported.graph
    torch.testing.assert_close(exported.weights, allocenv.load("vm_two_stage").weights, rtol=0, atol=0)

"""PPO on a graph learns each item's return, in a toy problem where placing item i earns i + 1."""

from dataclasses import dataclass

import numpy as np
import pytest
import torch

from allocenv.agents.config import ConfigError, RunConfig
from allocenv.agents.sb3.ppo import ITEM_RETURNS, evaluate_samples
from allocenv.core.graph.graph import GRAPH, GraphSchema, rows_of
from tests.support.toy_problem import BINS, ITEMS, ROOM, Toy
from tests.support.training import untrained_agent


@dataclass(frozen=True)
class GraphToy(Toy):
    """There is room for all items, so each that is not yet placed will earn its reward."""

    graph_schema = GraphSchema({"move": ("reward",)}, "move", has_item_rewards=True)

    def sample_instance(self, rng):
        return np.full(BINS, ROOM)

    def step(self, state, actions, out, lo, hi):
        super().step(state, actions, out, lo, hi)
        vars(self)["latest_items"] = actions[:, 0].copy()

    def item_rewards(self, state, out, lo, hi):
        out[np.arange(lo, hi), self.latest_items] = self.latest_items + 1

    def write_graph(self, state, out, n_rows):
        for row in range(n_rows):
            for item in np.flatnonzero(state.bin_of[row] < 0):
                node = out.add_node(0, [item + 1], slot=item)
                out.add_pick(item, out.add_menu(dict.fromkeys(np.flatnonzero(state.room[row]), node)))
            out.finish_row(row)


def toy_agent(steps=ITEMS, group_size=1, **agent_params):
    agent_params["group_size"] = group_size
    tables = {
        "problem": f"{__name__}:GraphToy",
        "agent": "two_stage",
        "params": {"steps": steps},
        "train": {"n_envs": 8, "total_steps": 960},
        "agent_params": {"network": "graph", "n_steps": 6, "batch_size": 48, "gae_lambda": 1.0, **agent_params},
    }
    return untrained_agent(RunConfig.load(tables))


def collect(agent):
    agent.collect_rollout()
    with torch.no_grad():
        return evaluate_samples(agent.model, next(agent.model.rollout_buffer.get()))


def true_returns(graph):
    returns = torch.zeros(graph.n_rows, ITEMS + 1)
    returns[rows_of(graph.choices), graph.choices.slots] = torch.tensor(graph.choices.features[:, 0])
    return returns


def test_each_sample_has_its_own_graph_and_the_return_of_each_item():
    batch = collect(toy_agent())

    expected = true_returns(batch.observations[GRAPH])
    torch.testing.assert_close(batch.observations[ITEM_RETURNS], expected)
    torch.testing.assert_close(batch.advantages, expected.sum(dim=1) - batch.values)
    torch.testing.assert_close(batch.log_prob, batch.old_log_prob)


def test_groups_leave_the_return_of_each_item_as_it_is():
    batch = collect(toy_agent(group_size=4))

    torch.testing.assert_close(batch.observations[ITEM_RETURNS], true_returns(batch.observations[GRAPH]))


@pytest.mark.parametrize(("group_size", "n_samples"), [(1, 48), (4, 8)])  # groups play one whole episode each
def test_a_truncated_episode_is_credited_with_the_value_of_its_last_graph(group_size, n_samples):
    agent = toy_agent(steps=1, group_size=group_size)
    agent.network.values = lambda graph, encoding, n_items: true_returns(graph)

    assert collect(agent).returns.tolist() == [1 + 2 + 3] * n_samples


@pytest.mark.parametrize("group_size", [1, 4])
def test_a_rollout_that_ends_within_an_episode_is_completed_item_by_item(group_size):
    agent = toy_agent(n_steps=2, gae_lambda=0.5, group_size=group_size)
    agent.network.values = lambda graph, encoding, n_items: true_returns(graph)

    batch = collect(agent)

    torch.testing.assert_close(batch.observations[ITEM_RETURNS], batch.item_values)


@pytest.mark.slow
def test_the_critic_learns_the_parts_and_the_entropy_bonus_fades():
    agent = toy_agent(n_epochs=20, vf_coef=5.0, target_kl=10.0, ent_coef=0.2, ent_coef_decay=True)
    while not agent.is_finished:
        agent.run_iteration()

    batch = collect(agent)

    torch.testing.assert_close(batch.item_values, true_returns(batch.observations[GRAPH]), atol=0.2, rtol=0)
    assert agent.model.ent_coef == pytest.approx(0.2 * 48 / 960)


@pytest.mark.parametrize("setting", [{"macro_credit": True}, {"n_queries": 2}, {"optimizer_kwargs": {"momentum": 1}}])
def test_a_setting_without_effect_is_refused(setting):
    with pytest.raises(ConfigError, match=next(iter(setting))):
        toy_agent(**setting).validate_settings()

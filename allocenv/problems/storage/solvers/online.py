"""Sibyl and Harmonia as agents that `allocenv train` can train, save and evaluate."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from typing import Any, TypeAlias

import numpy as np

from allocenv.core import Array
from allocenv.core.spec import OnlineEpisode
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.simulator.simulation import measure
from allocenv.problems.storage.simulator.system import System
from allocenv.problems.storage.simulator.trace import Trace
from allocenv.problems.storage.solvers.harmonia import MIGRATION_PARAMS, PLACEMENT_PARAMS, Harmonia
from allocenv.problems.storage.solvers.q_learning import update_acting_weights
from allocenv.problems.storage.solvers.replay import ReplayPolicy
from allocenv.problems.storage.solvers.sibyl import PUBLISHED_PARAMS, Sibyl

OPTIMIZER_FIELDS = ("first_moment", "second_moment", "n_steps")  # of `mlp.Network`

Settings: TypeAlias = Mapping[str, Any]  # fields of `q_learning.Hyperparameters` that differ from the paper's
AgentFactory: TypeAlias = Callable[[Trace, System, int, Settings], Sibyl | Harmonia]


class QLearner:
    """An `OnlineLearner` that carries an agent's networks from one episode to the next.

    Each episode starts with empty devices and an empty replay buffer.

    Args:
        make_agent: builds the agent with random weights.
        problem: the problem whose training windows it learns from.
        seed: the seed for the initial weights, and for exploration in evaluations.
        settings: the hyperparameters that differ from the paper's.
    """

    def __init__(self, make_agent: AgentFactory, problem: Storage, seed: int, settings: Settings) -> None:
        self.make_agent = make_agent
        self.problem = problem
        self.seed = seed
        self.settings = settings

        self.weights: dict[str, Array] = {}
        self.optimizer_state: dict[str, Array] = {}
        self._keep_networks(make_agent(problem.windows.traces[0], problem.system, seed, settings))

    def train_episode(self, rng: np.random.Generator) -> OnlineEpisode:
        window = self.problem.sample_instance(rng)
        trace = window.trace.part(window.begin, window.end)
        system = self.problem.systems[window.system]
        seed = int(rng.integers(2**31))

        agent = self._agent_with_weights(trace, system, seed)
        for name, q_net in agent.q_networks.items():
            for field in OPTIMIZER_FIELDS:
                getattr(q_net.network, field)[:] = self.optimizer_state[f"{name}.{field}"]

        summary = measure(trace, system, agent, begin=0, seed=seed)
        self._keep_networks(agent)

        metrics = {"normalised": summary.normalised, "mean_latency_us": summary.mean, "on_fastest": summary.on_fastest}
        return OnlineEpisode(len(trace), metrics, {f"{name}_loss": loss for name, loss in agent.losses.items()})

    def policy(self) -> ReplayPolicy:
        return ReplayPolicy(self._agent_with_weights, self.seed)

    def _agent_with_weights(self, trace: Trace, system: System, seed: int) -> Sibyl | Harmonia:
        agent = self.make_agent(trace, system, seed, self.settings)
        for name, q_net in agent.q_networks.items():
            q_net.network.training_weights[:] = self.weights[name]
            update_acting_weights(q_net)
        return agent

    def _keep_networks(self, agent: Sibyl | Harmonia) -> None:
        for name, q_net in agent.q_networks.items():
            self.weights[name] = q_net.network.training_weights
            for field in OPTIMIZER_FIELDS:
                self.optimizer_state[f"{name}.{field}"] = getattr(q_net.network, field)


def _make_sibyl(trace: Trace, system: System, seed: int, settings: Settings) -> Sibyl:
    return Sibyl(trace, system, seed, replace(PUBLISHED_PARAMS, **settings))


def _make_harmonia(trace: Trace, system: System, seed: int, settings: Settings) -> Harmonia:
    return Harmonia(trace, system, seed, replace(PLACEMENT_PARAMS, **settings), replace(MIGRATION_PARAMS, **settings))


ONLINE_LEARNERS = {"sibyl": partial(QLearner, _make_sibyl), "harmonia": partial(QLearner, _make_harmonia)}

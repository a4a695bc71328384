"""Sibyl, Harmonia and `page_value` as agents that `allocenv train` can train, save and evaluate."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from typing import Any

import numpy as np

from allocenv.core import Array
from allocenv.core.spec import OnlineEpisode
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.simulator.simulation import measure
from allocenv.problems.storage.simulator.system import System
from allocenv.problems.storage.simulator.trace import Trace
from allocenv.problems.storage.solvers.harmonia import MIGRATION_PARAMS, PLACEMENT_PARAMS, Harmonia
from allocenv.problems.storage.solvers.page_value.agent import PageValue, default_settings
from allocenv.problems.storage.solvers.replay import ReplayPolicy
from allocenv.problems.storage.solvers.sibyl import PUBLISHED_PARAMS, Sibyl

OPTIMIZER_FIELDS = ("first_moment", "second_moment", "n_steps")  # of `mlp.MLP`

type Settings = Mapping[str, Any]  # the hyperparameters that differ from an agent's defaults
type OnlineReplayer = Sibyl | Harmonia | PageValue
type AgentFactory = Callable[[Trace, System, int, Settings], OnlineReplayer]


class ReplayLearner:
    """An `OnlineLearner` that carries an agent's networks from one episode to the next.

    Each episode starts with empty devices, and without any stored experience.

    Args:
        make_agent: builds the untrained agent.
        problem: the problem whose training windows it learns from.
        seed: the seed for the initial weights, and for the agent's random choices in evaluations.
        settings: the hyperparameters that differ from the agent's defaults.
        prefetches: whether the agent prefetches in an open loop.
    """

    def __init__(
        self, make_agent: AgentFactory, problem: Storage, seed: int, settings: Settings, prefetches: bool = False
    ) -> None:
        self.make_agent = make_agent
        self.problem = problem
        self.seed = seed
        self.settings = settings
        self.prefetches = prefetches

        self.weights: dict[str, Array] = {}
        self.optimizer_state: dict[str, Array] = {}
        trace = self.policy().simulated_trace(problem.windows.traces[0], problem.system)
        self._keep_networks(make_agent(trace, problem.system, seed, settings))

    def train_episode(self, rng: np.random.Generator) -> OnlineEpisode:
        window = self.problem.sample_instance(rng)
        system = self.problem.systems[window.system]
        trace = self.policy().simulated_trace(window.trace, system).part(window.begin, window.end)
        seed = int(rng.integers(2**31))

        agent = self._agent_with_weights(trace, system, seed)
        for name, network in agent.networks.items():
            for field in OPTIMIZER_FIELDS:
                getattr(network, field)[:] = self.optimizer_state[f"{name}.{field}"]

        summary = measure(trace, system, agent, begin=0, seed=seed)
        self._keep_networks(agent)

        metrics = {"normalised": summary.normalised, "mean_latency_us": summary.mean, "on_fastest": summary.on_fastest}
        return OnlineEpisode(len(trace), metrics, {f"{name}_loss": loss for name, loss in agent.losses.items()})

    def policy(self) -> ReplayPolicy:
        return ReplayPolicy(self._agent_with_weights, self.seed, self.prefetches)

    def _agent_with_weights(self, trace: Trace, system: System, seed: int) -> OnlineReplayer:
        agent = self.make_agent(trace, system, seed, self.settings)
        agent.load_weights(self.weights)
        return agent

    def _keep_networks(self, agent: OnlineReplayer) -> None:
        for name, network in agent.networks.items():
            self.weights[name] = network.training_weights
            for field in OPTIMIZER_FIELDS:
                self.optimizer_state[f"{name}.{field}"] = getattr(network, field)


def make_sibyl(trace: Trace, system: System, seed: int, settings: Settings) -> Sibyl:
    """Return Sibyl with these changes to the paper's hyperparameters."""
    return Sibyl(trace, system, seed, replace(PUBLISHED_PARAMS, **settings))


def make_harmonia(trace: Trace, system: System, seed: int, settings: Settings) -> Harmonia:
    """Return Harmonia with these changes to the hyperparameters of both its agents."""
    return Harmonia(trace, system, seed, replace(PLACEMENT_PARAMS, **settings), replace(MIGRATION_PARAMS, **settings))


def make_page_value(trace: Trace, system: System, seed: int, settings: Settings) -> PageValue:
    """Return `page_value` with these changes to the default settings of the system."""
    return PageValue(trace, system, seed, replace(default_settings(system), **settings))


ONLINE_LEARNERS = {
    "sibyl": partial(ReplayLearner, make_sibyl),
    "harmonia": partial(ReplayLearner, make_harmonia),
    "page_value": partial(ReplayLearner, make_page_value, prefetches=True),
}

"""A user's function in a table whose runs observe differently, as a variant and its control do."""

import copy
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

import numpy as np

from allocenv.agents.acting.agent import Agent, AgentState, Observations
from allocenv.core import Array, IntArray, Problem
from allocenv.core.batch import Batch
from allocenv.core.solving.rollout import Policy, rollout
from allocenv.problems.variants import as_variant
from allocenv.utils.display.log import warn_once

N_TRIAL_STEPS = 30


class Variant(NamedTuple):
    """A class with the values of the parameters that it adds to its control's."""

    problem_class: type[Problem]
    params: Mapping[str, Any]

    def of(self, problem: Problem) -> Problem:
        """Return this variant of a problem with the same control."""
        return as_variant(problem, self.problem_class, self.params)


class AgentOnVariant(Agent):
    """An agent that gets a variant's observations while it plays the control."""

    acts_in_batches = False

    def __init__(self, agent: Agent, variant: Variant) -> None:
        super().__init__(agent.name)
        self.agent = agent
        self.variant = variant

    def act(
        self, obs: Observations, state: AgentState, episode_start: Array | None, deterministic: bool
    ) -> tuple[Array, AgentState]:
        return self.agent.act(obs, state, episode_start, deterministic)

    def policy(self, problem: Problem) -> Policy:
        observed = self.variant.of(problem)
        policy = self.agent.policy(observed)

        def choose(batch: Batch) -> IntArray:
            variant_batch = copy.copy(batch)  # both classes have the same state
            variant_batch.problem = observed
            return policy(variant_batch)

        return choose


def on_suitable_variant(agent: Agent, control: Problem, variants: Sequence[Variant]) -> Agent:
    """Return a function as an agent that sees the most features with which it works.

    Nothing but a trial tells which features a function was written for. If several work and lead to different actions,
    a warning names the choice.
    """
    instance = control.sample_instance(np.random.default_rng(0))
    problem = control.for_instances([instance])
    candidates = sorted([Variant(type(control), {}), *variants], key=lambda variant: -_n_features(variant.of(problem)))

    trials = []
    for variant in candidates:
        with suppress(Exception):  # an error that all of them cause recurs in the evaluation, with its traceback
            (episode,) = rollout(problem, [instance], AgentOnVariant(agent, variant).policy(problem), N_TRIAL_STEPS)
            trials.append((variant, episode.actions))

    chosen = trials[0][0] if trials else candidates[0]
    if other := next((variant for variant, actions in trials if not np.array_equal(actions, trials[0][1])), None):
        warn_once(
            f"Warning: {agent.name} gets the observations of {chosen.problem_class.__name__}, and would act otherwise "
            f"on those of {other.problem_class.__name__}. To be independent of the features, let it take `(obs, s)`."
        )
    return AgentOnVariant(agent, chosen)


def _n_features(problem: Problem) -> int:
    sizes = problem.sizes
    return sizes.slot_features + sizes.bin_features + sizes.context + sizes.placement_features

"""A heuristic `rule(obs, s)` on a built-in problem. Beside the observation, it gets the facts that the hooks see."""

from collections.abc import Callable, Mapping
from typing import Any

import numpy as np

from allocenv.agents.acting.agent import Agent, AgentState, ObservationPolicy, Observations
from allocenv.agents.loading.callables import as_action, asks_for_graph, call_user_code, unbatch
from allocenv.core import Array, IntArray
from allocenv.core.batch import Batch
from allocenv.core.problem.transition import EpisodeState
from allocenv.core.rules.facts import Facts
from allocenv.core.rules.problem import ProblemWithRules
from allocenv.core.rules.ruling import Ruling
from allocenv.core.rules.support import EpisodeData
from allocenv.utils.errors import UserError

#: Given an observation and the facts, it returns an index into `obs["action_mask"]`.
type FactsRule = Callable[[Mapping[str, Array], Facts], object]


class FactsPolicy(ObservationPolicy):
    """A policy for one episode in each row. Raises UserError if the problem's parameters leave it without facts."""

    def __init__(self, rule: FactsRule, name: str, problem: ProblemWithRules[Any, Any]) -> None:
        if refusal := problem.rule_support.refusal(problem):
            raise UserError(f"{name}: a heuristic can take `s` only where a subclass could change the rules: {refusal}")

        self._rule_agent = _FactsAgent(rule, name)
        self._data: dict[int, EpisodeData] = {}  # by row, for a problem whose state does not keep it
        super().__init__(self._rule_agent)

    def __call__(self, batch: Batch) -> IntArray:
        facts = [self._facts(batch, row) for row in range(batch.n)]
        running = facts[batch.is_idle.argmin()]  # an idle row shows this episode
        self._rule_agent.facts = [running if is_idle else s for s, is_idle in zip(facts, batch.is_idle, strict=True)]
        return super().__call__(batch)

    def _facts(self, batch: Batch[Any], row: int) -> Facts:
        problem, state = batch.problem, batch.state
        if problem.has_rule_hooks:
            facts: Facts = problem.facts(EpisodeState(state, row))
            return facts

        support = problem.rule_support
        data = self._data[row] if row in self._data else support.start_data(problem, batch.instances[row])
        data = self._data[row] = support.step_data(state, row, data)
        ruling = Ruling(data).read(problem, support.read(problem, state, row, data))
        return Facts(ruling.values | support.read_proposals(problem, state, row))


class _FactsAgent(Agent):
    """The rule, together with the facts of each row, which its policy sets before each decision."""

    acts_in_batches = False

    def __init__(self, rule: FactsRule, name: str) -> None:
        super().__init__(name)
        self.rule = rule
        self.graph = asks_for_graph(rule)
        self.facts: list[Facts] = []

    def act(
        self, obs: Observations, state: AgentState, episode_start: Array | None, deterministic: bool
    ) -> tuple[Array, AgentState]:
        outputs = [call_user_code(self.name, self.rule, *pair) for pair in zip(unbatch(obs), self.facts, strict=True)]
        return np.array([as_action(self.name, output) for output in outputs]), None

"""PettingZoo parallel environment: several agents share one instance, and each has its own slots."""

from typing import Any, Protocol

import numpy as np
from gymnasium import spaces
from pettingzoo import ParallelEnv

from allocenv.core import Array, Observation, Problem
from allocenv.core.batch import Batch
from allocenv.wrappers.conversion import as_problem
from allocenv.wrappers.info import metric_infos
from allocenv.wrappers.rendering import HUMAN, RENDER_FPS, RENDER_MODES, expect_render_mode, render_row
from allocenv.wrappers.spaces import state_space

Observed = dict[str, Array]


class Shared(Protocol):
    """Additional interface of a problem whose slots belong to several agents."""

    @property
    def agents(self) -> dict[str, tuple[int, ...]]:
        """Agent -> its slots, in the order in which they act within a step; empty if the problem has no agents."""


class MultiAgentEnv(ParallelEnv):  # type: ignore[misc]
    """PettingZoo environment of a problem with `agents`, each of which sees and acts on its own slots only.

    Hybrid storage has two, `migration` and `placement` (Harmonia, arXiv 2503.20507). Here they act at random:

        from allocenv.wrappers.multi_agent import MultiAgentEnv

        env = MultiAgentEnv("storage", mode="joint")
        observations, infos = env.reset(seed=0)
        while env.agents:
            actions = {agent: env.action_space(agent).sample() for agent in env.agents}
            observations, rewards, terminations, truncations, infos = env.step(actions)

    Within a step the agents act one after the other in the problem's order, all on the observation before the step. An
    agent with one slot always acts: Discrete(N * V). An agent with several acts or passes: MultiDiscrete([own slots +
    1, N * V]), where the last slot number passes. An agent sees its own slots, all bins and the context, under the
    names of `state_space`. All agents get the sum of the step's rewards, because they share one objective.

    `infos` holds for each agent `illegal` (of its action), `metrics/objective` and the problem's other metrics, and
    `action_mask` (int8 [N * V]) if it has one slot. `reset(options={"instance": x})` starts on the given instance.
    """

    metadata = {"render_modes": RENDER_MODES, "render_fps": RENDER_FPS, "name": "allocenv"}  # noqa: RUF012

    def __init__(self, problem: str | Problem, render_mode: str | None = None, **params: Any) -> None:
        expect_render_mode(render_mode, RENDER_MODES)
        self.problem = as_problem(problem, params)
        self.slots: dict[str, list[int]] = {agent: list(slots) for agent, slots in self.problem.agent_slots.items()}
        if not self.slots:
            raise ValueError("Expected a problem whose slots belong to agents; this one has none.")
        self.batch = Batch(self.problem, 1)
        self.render_mode = render_mode
        self.possible_agents = list(self.slots)
        self.agents: list[str] = []
        self._seeded = False
        sizes = self.problem.sizes
        self.observation_spaces = {
            agent: state_space(sizes._replace(slots=len(slots))) for agent, slots in self.slots.items()
        }
        self.action_spaces: dict[str, spaces.Space[Any]] = {
            agent: spaces.MultiDiscrete([len(slots) + 1, sizes.placements])
            if len(slots) > 1
            else spaces.Discrete(sizes.placements)
            for agent, slots in self.slots.items()
        }

    def observation_space(self, agent: str) -> spaces.Space[Any]:
        return self.observation_spaces[agent]

    def action_space(self, agent: str) -> spaces.Space[Any]:
        return self.action_spaces[agent]

    def reset(
        self, seed: int | None = None, options: dict[str, Any] | None = None
    ) -> tuple[dict[str, Observed], dict[str, dict[str, Any]]]:
        options = options or {}  # PettingZoo may pass other options; they are ignored
        if seed is not None or not self._seeded:
            self.batch.seed(int(np.random.SeedSequence().generate_state(1)[0]) if seed is None else seed)
            self._seeded = True
        if "instance" in options:
            self.batch.load([options["instance"]])
        else:
            self.batch.reset()
        self.agents = list(self.possible_agents)
        if self.render_mode == HUMAN:
            self.render()
        return self._seen(), self._infos(dict.fromkeys(self.agents, False))

    def step(
        self, actions: dict[str, Any]
    ) -> tuple[dict[str, Observed], dict[str, float], dict[str, bool], dict[str, bool], dict[str, dict[str, Any]]]:
        acting = self.agents
        total, illegal, terminated, truncated = 0.0, dict.fromkeys(acting, False), False, False
        for agent in acting:
            pair = self._pair(agent, actions[agent])
            if pair is None or terminated or truncated:
                continue
            done = self.batch.step(pair)
            total += float(done.rewards[0])
            illegal[agent] = bool(done.illegal[0])
            terminated, truncated = bool(done.terminated[0]), bool(done.truncated[0])
        seen, infos = self._seen(), self._infos(illegal)
        if self.render_mode == HUMAN:
            self.render()
        if terminated or truncated:
            self.agents = []
        return (
            seen,
            dict.fromkeys(acting, total),
            dict.fromkeys(acting, terminated),
            dict.fromkeys(acting, truncated),
            infos,
        )

    def placement_mask(self, agent: str, own: int = 0) -> Array:
        """Return the mask of legal placements for an agent's slot, by the agent's own numbering: int8 [N * V]."""
        slot = np.array([self.slots[agent][own]], np.int32)
        mask: Array = self.batch.placement_mask(slot)[0].view(np.int8)
        return mask

    def render(self) -> Any:
        """Render the instance as `AllocEnv.render` does."""
        return render_row(self.batch, 0, self.render_mode)

    def close(self) -> None:
        self.batch.close()

    def _pair(self, agent: str, action: Any) -> Array | None:
        """Return the action as a pair of the problem [1, 2], or None if the agent passes."""
        slots = self.slots[agent]
        if len(slots) == 1:
            return np.array([[slots[0], int(action)]], np.int32)
        own, placement = (int(part) for part in action)
        if own == len(slots):
            return None
        return np.array([[slots[own] if 0 <= own < len(slots) else -1, placement]], np.int32)

    def _seen(self) -> dict[str, Observed]:
        whole = self.batch.observe()
        return {agent: _part(whole, slots) for agent, slots in self.slots.items()}

    def _infos(self, illegal: dict[str, bool]) -> dict[str, dict[str, Any]]:
        metrics = metric_infos(self.problem.metrics(self.batch.state, 0))
        return {agent: self._info(agent, metrics, of_agent) for agent, of_agent in illegal.items()}

    def _info(self, agent: str, metrics: dict[str, Any], illegal: bool) -> dict[str, Any]:
        info: dict[str, Any] = {**metrics, "illegal": np.array(illegal)}
        return {**info, "action_mask": self.placement_mask(agent)} if len(self.slots[agent]) == 1 else info


def _part(whole: Observation, slots: list[int]) -> Observed:
    """Return the observation of an agent with these slots, in fresh arrays."""
    return {
        "slots": whole.slots[0, slots],
        "bins": whole.bins[0].copy(),
        "context": whole.context[0].copy(),
        "slot_mask": whole.slot_mask[0, slots].view(np.int8),
        "slot_bin": whole.slot_bin[0, slots],
    }

"""A PettingZoo wrapper: several agents share one instance, and each has its own slots."""

from collections.abc import Mapping
from typing import Any

import numpy as np
from gymnasium import spaces
from numpy.typing import ArrayLike
from pettingzoo import ParallelEnv

from allocenv.core import Array, IntArray, Problem
from allocenv.core.batch import Batch
from allocenv.wrappers.conversion import ObsDict, as_problem
from allocenv.wrappers.info import Info, metric_infos
from allocenv.wrappers.rendering import HUMAN, RENDER_FPS, RENDER_MODES, render_row, validate_render_mode
from allocenv.wrappers.spaces import state_space

INVALID_SLOT = -1


class MultiAgentEnv(ParallelEnv):  # type: ignore[misc]
    """A PettingZoo parallel environment for problems that define `agent_slots`.

    Hybrid storage has two agents, `migration` and `placement` (Harmonia, arXiv 2503.20507). Here they act at random:

        from allocenv.wrappers.multi_agent import MultiAgentEnv

        env = MultiAgentEnv("storage", mode="joint")
        observations, infos = env.reset(seed=0)
        while env.agents:
            actions = {agent: env.action_space(agent).sample() for agent in env.agents}
            observations, rewards, terminations, truncations, infos = env.step(actions)

    An agent observes its own slots, all bins and the context, under the keys of `spaces.state_space`. Its action space
    is:

    - Discrete(N * V) if it has one slot. Such an agent always acts.
    - MultiDiscrete([n_slots + 1, N * V]) if it has several. The last slot index means "pass".

    Within a step, all agents choose from the same observation, and their actions are applied in the problem's
    order. Every agent gets the sum of the rewards, because they share one objective.

    An agent's info holds `illegal` for its own action, `metrics/objective` and the problem's other metrics, and
    `action_mask`, int8 [N * V], if it has one slot.

    Args:
        problem: a name such as `storage`, `module:Class`, or a `Problem`.
        render_mode: `ansi`, `rgb_array`, `human` or None.
        params: the problem's parameters, if it is given by name.
    """

    metadata = {"render_modes": RENDER_MODES, "render_fps": RENDER_FPS, "name": "allocenv"}  # noqa: RUF012

    def __init__(self, problem: str | Problem, render_mode: str | None = None, **params: Any) -> None:
        validate_render_mode(render_mode, RENDER_MODES)
        self.render_mode = render_mode
        self.problem = as_problem(problem, params)

        self.slots = {agent: list(slots) for agent, slots in self.problem.agent_slots.items()}
        if not self.slots:
            raise ValueError("Expected a problem whose slots belong to agents, but its agent_slots is empty.")

        self.batch = Batch(self.problem, 1)
        self.possible_agents = list(self.slots)
        self.agents: list[str] = []
        self._is_seeded = False

        sizes = self.problem.sizes
        self.observation_spaces: dict[str, spaces.Space[Any]] = {}
        self.action_spaces: dict[str, spaces.Space[Any]] = {}
        for agent, slots in self.slots.items():
            self.observation_spaces[agent] = state_space(sizes._replace(slots=len(slots)))
            if len(slots) == 1:
                self.action_spaces[agent] = spaces.Discrete(sizes.placements)
            else:
                self.action_spaces[agent] = spaces.MultiDiscrete([len(slots) + 1, sizes.placements])

    def observation_space(self, agent: str) -> spaces.Space[Any]:
        return self.observation_spaces[agent]

    def action_space(self, agent: str) -> spaces.Space[Any]:
        return self.action_spaces[agent]

    def reset(
        self, seed: int | None = None, options: dict[str, Any] | None = None
    ) -> tuple[dict[str, ObsDict], dict[str, Info]]:
        """Start an episode on a random instance, or with `options={"instance": x}` on the given one.

        Other options are ignored, because PettingZoo's own tests pass some.
        """
        if seed is None and not self._is_seeded:
            seed = int(np.random.SeedSequence().generate_state(1)[0])
        if seed is not None:
            self.batch.seed(seed)
            self._is_seeded = True

        if options and "instance" in options:
            self.batch.load([options["instance"]])
        else:
            self.batch.reset()
        self.agents = list(self.possible_agents)

        if self.render_mode == HUMAN:
            self.render()
        return self._observe(), self._infos(illegal=dict.fromkeys(self.agents, False))

    def step(
        self, actions: Mapping[str, ArrayLike]
    ) -> tuple[dict[str, ObsDict], dict[str, float], dict[str, bool], dict[str, bool], dict[str, Info]]:
        """Apply each agent's action. Return observations, rewards, terminations, truncations and infos by agent."""
        total_reward = 0.0
        terminated = False
        truncated = False
        illegal = dict.fromkeys(self.agents, False)

        for agent in self.agents:
            pair = self._as_pair(agent, actions[agent])
            if pair is None or terminated or truncated:
                continue

            outcome = self.batch.step(pair)
            total_reward += float(outcome.rewards[0])
            terminated = bool(outcome.terminated[0])
            truncated = bool(outcome.truncated[0])
            illegal[agent] = bool(outcome.illegal[0])

        rewards = dict.fromkeys(self.agents, total_reward)
        terminations = dict.fromkeys(self.agents, terminated)
        truncations = dict.fromkeys(self.agents, truncated)
        if terminated or truncated:
            self.agents = []

        if self.render_mode == HUMAN:
            self.render()
        return self._observe(), rewards, terminations, truncations, self._infos(illegal)

    def placement_mask(self, agent: str, slot_index: int = 0) -> Array:
        """Return the legal placements, int8 [N * V], of a slot, given by its index among the agent's slots."""
        slots = np.array([self.slots[agent][slot_index]], np.int32)
        mask: Array = self.batch.placement_mask(slots)[0].view(np.int8)
        return mask

    def render(self) -> str | Array | None:
        """Render the instance as `AllocEnv.render` does."""
        return render_row(self.batch, 0, self.render_mode)

    def close(self) -> None:
        self.batch.close()

    def _as_pair(self, agent: str, action: ArrayLike) -> IntArray | None:
        """Return an agent's action as the problem's (slot, placement), [1, 2], or None if the agent passes."""
        slots = self.slots[agent]
        if len(slots) == 1:
            return np.array([[slots[0], np.asarray(action).item()]], np.int32)

        slot_index, placement = np.asarray(action, np.int64).tolist()
        if slot_index == len(slots):
            return None

        slot = slots[slot_index] if 0 <= slot_index < len(slots) else INVALID_SLOT
        return np.array([[slot, placement]], np.int32)

    def _observe(self) -> dict[str, ObsDict]:
        """Return each agent's observation in new arrays."""
        observation = self.batch.observe()
        return {
            agent: {
                "slots": observation.slots[0, slots],
                "bins": observation.bins[0].copy(),
                "context": observation.context[0].copy(),
                "slot_mask": observation.slot_mask[0, slots].view(np.int8),
                "slot_bin": observation.slot_bin[0, slots],
            }
            for agent, slots in self.slots.items()
        }

    def _infos(self, illegal: Mapping[str, bool]) -> dict[str, Info]:
        metrics = metric_infos(self.problem.metrics(self.batch.state, 0))

        infos = {}
        for agent, was_illegal in illegal.items():
            infos[agent] = {**metrics, "illegal": np.array(was_illegal)}
            if len(self.slots[agent]) == 1:
                infos[agent]["action_mask"] = self.placement_mask(agent)
        return infos

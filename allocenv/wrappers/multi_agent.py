"""A PettingZoo wrapper: two agents share one instance, and each chooses one part of the action."""

from collections.abc import Mapping
from typing import Any

import numpy as np
from gymnasium import spaces
from gymnasium.error import ResetNeeded
from numpy.typing import ArrayLike
from pettingzoo import ParallelEnv

from allocenv.core import Array, Problem
from allocenv.core.batch import Batch
from allocenv.utils.errors import UserError
from allocenv.wrappers.conversion import ObsDict, as_dict, as_indices, as_problem, one_slot_choices
from allocenv.wrappers.info import Info, metric_infos
from allocenv.wrappers.rendering import HUMAN, RENDER_FPS, RENDER_MODES, render_row, validate_render_mode
from allocenv.wrappers.spaces import observation_space

INVALID_PLACEMENT = -1


class MultiAgentEnv(ParallelEnv):  # type: ignore[misc]
    """A PettingZoo parallel environment for problems that define `agent_names`.

    Hybrid storage has two agents, `placement` and `migration` (Harmonia, arXiv 2503.20507). Here they act at random:

        from allocenv.wrappers.multi_agent import MultiAgentEnv

        env = MultiAgentEnv("storage", mode="joint")
        observations, infos = env.reset(seed=0)
        while env.agents:
            actions = {agent: env.action_space(agent).sample(infos[agent]["action_mask"]) for agent in env.agents}
            observations, rewards, terminations, truncations, infos = env.step(actions)

    An agent observes what the single agent of `allocenv.make` does, but with its own `action_mask`. The first agent
    chooses the bin, from Discrete(N), and the second the variant, from Discrete(V). Both get the same reward, because
    they share one objective.

    An agent's info holds its `action_mask`, `illegal` for its own action, and the problem's metrics, such as
    `metrics/objective`.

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

        agent_names = self.problem.agent_names
        if agent_names is None:
            raise UserError("Expected a problem with two agents, such as storage in mode `joint`; see `agent_names`.")

        self.batch = Batch(self.problem, 1)
        self.possible_agents = list(agent_names)
        self.agents: list[str] = []
        self._is_seeded = False

        sizes = self.problem.sizes
        self.observation_spaces: dict[str, spaces.Space[Any]] = {}
        self.action_spaces: dict[str, spaces.Space[Any]] = {}
        for agent, n_actions in zip(agent_names, (sizes.bins, sizes.variants), strict=True):
            parts = {**observation_space(sizes).spaces, "action_mask": spaces.MultiBinary(n_actions)}
            self.observation_spaces[agent] = spaces.Dict(parts)
            self.action_spaces[agent] = spaces.Discrete(n_actions)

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
        """Apply the agents' action. Return observations, rewards, terminations, truncations and infos by agent."""
        if not self.agents:
            raise ResetNeeded("Expected a call of `reset` before `step`: no episode is running.")

        choices = {agent: int(as_indices(actions[agent]).item()) for agent in self.possible_agents}
        masks = self._masks()
        illegal = {
            agent: not (0 <= choice < len(masks[agent]) and masks[agent][choice]) for agent, choice in choices.items()
        }

        bin_index, variant = choices.values()
        placement = INVALID_PLACEMENT if any(illegal.values()) else bin_index * self.problem.sizes.variants + variant
        outcome = self.batch.step(np.array([[0, placement]], np.int32))
        terminated = bool(outcome.terminated[0])
        truncated = bool(outcome.truncated[0])

        rewards = dict.fromkeys(self.agents, float(outcome.rewards[0]))
        terminations = dict.fromkeys(self.agents, terminated)
        truncations = dict.fromkeys(self.agents, truncated)
        if terminated or truncated:
            self.agents = []

        if self.render_mode == HUMAN:
            self.render()
        return self._observe(), rewards, terminations, truncations, self._infos(illegal)

    def render(self) -> str | Array | None:
        """Render the instance as `AllocEnv.render` does."""
        return render_row(self.batch, 0, self.render_mode)

    def close(self) -> None:
        self.batch.close()

    def _masks(self) -> dict[str, Array]:
        """Return each agent's legal actions, as int8."""
        sizes = self.problem.sizes
        legal = self.batch.placement_mask(np.zeros(1, np.int32)).reshape(sizes.bins, sizes.variants)

        bin_agent, variant_agent = self.possible_agents
        return {
            bin_agent: np.asarray(legal.any(axis=1), np.int8),
            variant_agent: np.asarray(legal.any(axis=0), np.int8),
        }

    def _observe(self) -> dict[str, ObsDict]:
        """Return each agent's observation in new arrays."""
        batched_obs = as_dict(self.batch.observe()) | one_slot_choices(self.batch)
        return {
            agent: {key: array[0].copy() for key, array in batched_obs.items()} | {"action_mask": mask}
            for agent, mask in self._masks().items()
        }

    def _infos(self, illegal: Mapping[str, bool]) -> dict[str, Info]:
        metrics = metric_infos(self.problem.metrics(self.batch.state, 0))
        masks = self._masks()
        return {
            agent: {**metrics, "illegal": np.array(was_illegal), "action_mask": masks[agent]}
            for agent, was_illegal in illegal.items()
        }

"""A PettingZoo environment for hybrid storage, in which a placement agent and a migration agent take turns."""

from typing import Any

import numpy as np
from gymnasium import spaces
from numpy.typing import ArrayLike
from pettingzoo import AECEnv

from allocenv.core import Array
from allocenv.core.arrays import as_indices
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.two_agents import TwoAgentEpisode
from allocenv.utils.errors import UserError
from allocenv.wrappers.conversion import ObsDict, as_dict, copy_row, one_slot_choices, validate_is_reset
from allocenv.wrappers.ignored_mask import IllegalActionCounter
from allocenv.wrappers.info import metric_infos
from allocenv.wrappers.rendering import HUMAN, RENDER_FPS, RENDER_MODES, render_row, validate_render_mode
from allocenv.wrappers.spaces import n_choices, two_step_space
from allocenv.wrappers.two_step import TwoStepBatch

PLACEMENT = "placement"
MIGRATION = "migration"

# The gain of one agent's decision would tell the other nothing.
FIXED_PARAMS: dict[str, Any] = {"mode": "migration", "reward": "saving"}


class MultiAgentEnv(AECEnv):  # type: ignore[misc]
    """Hybrid storage with two cooperating agents (Harmonia, arXiv 2503.20507), as a PettingZoo AEC environment.

    The agent `placement` chooses a device for each request, and `migration` prefetches in the idle time after it. Each
    has the observations and actions of its own Gymnasium environment, so trained agents can play here:

        import allocenv
        from allocenv.wrappers.multi_agent import MultiAgentEnv

        agents = {"placement": allocenv.load("storage_two_stage"), "migration": allocenv.load("storage_migration")}
        env = MultiAgentEnv(source="workstation", episode=200)
        env.reset(seed=0)
        for name in env.agent_iter():
            obs, reward, terminated, truncated, info = env.last()
            env.step(None if terminated or truncated else agents[name].predict(obs)[0])

    A prefetch takes two turns: the extent, and then its device. Both agents get the same reward, `saving`, because
    they share one objective. Their infos hold `illegal` and the problem's metrics, such as `metrics/objective`.

    Args:
        render_mode: `ansi`, `rgb_array`, `human` or None.
        params: the parameters of the problem `storage`, with the defaults of mode `migration`.

    Raises:
        UserError: a parameter is invalid, or is `mode` or `reward`.
    """

    metadata = {"render_modes": RENDER_MODES, "render_fps": RENDER_FPS, "name": "allocenv_storage"}  # noqa: RUF012

    def __init__(self, render_mode: str | None = None, **params: Any) -> None:
        super().__init__()
        validate_render_mode(render_mode, RENDER_MODES)
        for name in FIXED_PARAMS.keys() & params.keys():
            raise UserError(f"Expected no `{name}` for two agents, got {params[name]!r}.")

        self.render_mode = render_mode
        self.problem = Storage(**FIXED_PARAMS, **params)
        self.episode = TwoAgentEpisode(self.problem)
        self._two_step = TwoStepBatch(self.episode.migration)
        self._rng: np.random.Generator | None = None
        self._illegal_actions = IllegalActionCounter()

        self.possible_agents = [PLACEMENT, MIGRATION]
        self.agents: list[str] = []
        sizes = {PLACEMENT: self.episode.placement.problem.sizes, MIGRATION: self.problem.sizes}
        self.observation_spaces = {agent: two_step_space(sizes[agent]) for agent in sizes}
        self.action_spaces = {agent: spaces.Discrete(n_choices(sizes[agent])) for agent in sizes}

    def observation_space(self, agent: str) -> spaces.Space[Any]:
        return self.observation_spaces[agent]

    def action_space(self, agent: str) -> spaces.Space[Any]:
        return self.action_spaces[agent]

    def reset(self, seed: int | None = None, options: dict[str, Any] | None = None) -> None:
        """Start an episode on a random instance, or with `options={"instance": x}` on the given one.

        Other options are ignored, because PettingZoo's own tests pass some.
        """
        if seed is not None or self._rng is None:
            self._rng = np.random.default_rng(None if seed is None else [seed, 0])  # as in row 0 of a `Batch`

        window = (options or {}).get("instance") or self.problem.sample_instance(self._rng)
        self.episode.start(window)
        self.episode.serve_until_choice()
        self._two_step.clear_choices([0])

        self.agents = list(self.possible_agents)
        self._cumulative_rewards = dict.fromkeys(self.agents, 0.0)
        self._end_turn(reward=0.0, offender=None)

    def step(self, action: ArrayLike | None) -> None:
        """Take the action of the agent whose turn it is. Once the episode has ended, each agent passes None."""
        validate_is_reset(bool(self.agents))
        agent = self.agent_selection
        if self.truncations[agent]:
            self._was_dead_step(action)
            return

        choice = int(as_indices(np.asarray(action)).item())
        if agent == PLACEMENT:
            reward, is_illegal = self.episode.place(choice)
        else:
            outcome = self._two_step.step([choice])
            reward = outcome.rewards.item()
            is_illegal = outcome.illegal.item()
        self._illegal_actions.add(is_illegal)

        self._cumulative_rewards[agent] = 0.0
        self._end_turn(reward + self.episode.serve_until_choice(), offender=agent if is_illegal else None)

    def observe(self, agent: str) -> ObsDict:
        """Return an agent's observation in new arrays. Its `action_mask` is empty unless it is the agent's turn."""
        if agent == PLACEMENT:
            batch = self.episode.placement
            obs = copy_row(as_dict(batch.observe()) | one_slot_choices(batch), 0)
        else:
            obs = copy_row(self._two_step.observe(), 0)

        obs["action_mask"] *= agent == self.agent_selection
        return obs

    def render(self) -> str | Array | None:
        """Render the instance as `AllocEnv.render` does."""
        return render_row(self.episode.migration, 0, self.render_mode)

    def close(self) -> None:
        """Do nothing: there are no threads or files to release."""

    def _end_turn(self, reward: float, offender: str | None) -> None:
        """Give both agents the reward and their infos, and choose the next one."""
        metrics = metric_infos(self.problem.metrics(self.episode.migration.state, 0), ObjectiveLabel.of(self.problem))
        self.infos = {agent: {**metrics, "illegal": np.array(agent == offender)} for agent in self.agents}
        self.rewards = dict.fromkeys(self.agents, reward)
        self.terminations = dict.fromkeys(self.agents, False)
        self.truncations = dict.fromkeys(self.agents, self.episode.is_over)
        self._accumulate_rewards()

        self.agent_selection: str = PLACEMENT if self.episode.is_placing else MIGRATION
        if self.render_mode == HUMAN:
            self.render()

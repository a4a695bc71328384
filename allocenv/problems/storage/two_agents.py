"""Placement and migration in turn, on one system: Harmonia's division of work (arXiv 2503.20507).

It is an episode of mode `migration` in which a second agent places the requests, in place of the rule `heat`. That
agent observes and acts as in mode `placement`. The rule still chooses the victims, and demotes in idle time.
"""

from dataclasses import replace

import numpy as np

from allocenv.core.batch import Batch
from allocenv.problems.storage.episode import AWAITED, REQUEST_SLOT
from allocenv.problems.storage.instances.sets import Window
from allocenv.problems.storage.observation import placement as placement_features
from allocenv.problems.storage.observation.migration import STOP_SLOT
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.simulator.heat import target_of
from allocenv.utils.errors import UserError

NO_ACTION = (-1, -1)


class TwoAgentEpisode:
    """One episode, as each of the two agents sees it. After `start`, `place` or a step, call `serve_until_choice`.

    Args:
        problem: the problem in mode `migration`.

    Attributes:
        migration: the episode as a batch of one row. The migration agent steps it.
        placement: a batch of mode `placement` on the same devices. It is only for observing; see `place`.
    """

    def __init__(self, problem: Storage) -> None:
        if problem.shapes_reward:
            name = type(problem).__name__
            raise UserError(f"{name}.shape_reward: it cannot tell two agents apart. Use a PettingZoo wrapper instead.")

        self.problem = problem
        self.migration = Batch(problem, 1)
        self.placement = Batch(replace(problem, mode="placement"), 1)

        self.placement.state = self.migration.state._replace(obs=self.placement.state.obs)

    @property
    def is_over(self) -> bool:
        """Whether the episode has ended."""
        return self.problem.steps_left(self.migration.state, 0) <= 0

    @property
    def is_placing(self) -> bool:
        """Whether it is the placement agent's turn, which it is whenever no extent is on offer."""
        return not self.migration.state.obs.slot_mask[0, :STOP_SLOT].any()

    def start(self, window: Window) -> None:
        """Start an episode. The rule places only the requests of the warm-up."""
        state = self.migration.state
        self.problem.begin_episode(state, 0, window)

        state.progress.target[0] = AWAITED
        self.problem.advance_to_first_choice(state, 0)
        self._observe_request()

    def place(self, device: int) -> tuple[float, bool]:
        """Serve the next request as the action of mode `placement` says. Return the reward, and if it was illegal."""
        is_legal = self.placement.state.obs.legal[0, REQUEST_SLOT]
        action = NO_ACTION
        if 0 <= device < len(is_legal) and is_legal[device]:
            state = self.migration.state
            trace, _, system, _, _ = self.problem.setup_of(state, 0)
            state.progress.target[0] = target_of(trace.requests, system, state.model, 0, device)
            action = self.problem.noop_action

        outcome = self.migration.step(np.array([action], np.int32))
        return outcome.rewards.item(), outcome.illegal.item()

    def serve_until_choice(self) -> float:
        """Serve the requests that leave no choice, until an agent has a choice. Return their reward."""
        reward = 0.0
        while self.is_placing:
            self._observe_request()
            is_legal = self.placement.state.obs.legal[0, REQUEST_SLOT]
            if self.is_over or is_legal[:-1].any():
                break
            reward += self.place(len(is_legal) - 1)[0]
        return reward

    def _observe_request(self) -> None:
        trace, _, system, params, _ = self.problem.setup_of(self.migration.state, 0)
        features = self.placement.problem.setup_of(self.placement.state, 0).tables.features
        placement_features.observe(trace.requests, system, params, features, self.placement.state, 0)

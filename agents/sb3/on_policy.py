"""The agent for on-policy algorithms, such as PPO."""

from collections.abc import Iterator
from contextlib import contextmanager

from stable_baselines3.common.on_policy_algorithm import OnPolicyAlgorithm

from allocenv.agents.config import RunConfig
from allocenv.agents.sb3.base import SB3Agent
from allocenv.agents.sb3.first_update import compare_acting_and_learning


class OnPolicyAgent(SB3Agent[OnPolicyAlgorithm]):
    """An on-policy algorithm. An iteration is one rollout and the update on it, as in `OnPolicyAlgorithm.learn`."""

    def run_iteration(self) -> None:
        # SB3 measures the progress after the rollout. A decaying rate would then be zero in the last update.
        self.set_progress(self.model.num_timesteps, self.config.train.total_steps)

        self.collect_rollout()
        if self.is_stopped:
            return

        with self.updating():
            self.model.train()

        self.log_episodes()

    @contextmanager
    def updating(self) -> Iterator[None]:
        if not self._has_updated:
            compare_acting_and_learning(self.model)
        with super().updating():
            yield

    @classmethod
    def depends_on_length(cls, config: RunConfig) -> bool:
        return config.train.learning_rate_decay

    def set_progress(self, n_steps: int, total_steps: int) -> None:
        """Set everything that decays over the training, such as the learning rate, for the next update."""
        self.model._update_current_progress_remaining(n_steps, total_steps)

    def start_centring(self) -> None:
        """Centre the rewards from now on, as another shard does. An agent that `centres_rewards` defines this."""

    def collect_rollout(self) -> None:
        """Fill the model's rollout buffer with `n_steps` steps of each environment, unless a callback stops it."""
        model = self.model
        self.is_stopped = model.collect_rollouts(self.env, self._callback, model.rollout_buffer, model.n_steps) is False

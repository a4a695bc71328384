"""TODO."""

from allocenv.agents.sb3.base import SB3Agent


class OnPolicyAgent(SB3Agent):
    """On-policy algorithm such as PPO: a unit is one rollout and the update on it."""

    def run_iteration(self) -> None:
        model = self.model
        model.collect_rollouts(self.env, self._callback, model.rollout_buffer, model.n_steps)
        model._update_current_progress_remaining(model.num_timesteps, self.config.train.total_steps)
        model.train()
        self.log_episodes()

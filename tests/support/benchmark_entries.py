"""Small parts for entries to the benchmark."""

import numpy as np

import allocenv


class FixedChoice(allocenv.Agent):
    """Takes the first legal action, or always the same action."""

    def __init__(self, action=None):
        super().__init__("fixed")
        self.action = action

    def act(self, obs, state, episode_start, deterministic):
        first_legal = obs["action_mask"].argmax(axis=1)
        return first_legal if self.action is None else np.full_like(first_legal, self.action), None


def play(env, n_steps, seed=0):
    """Take the first legal action in a single environment, over as many episodes as these steps last."""
    obs, _ = env.reset(seed=seed)
    for _ in range(n_steps):
        obs, _, terminated, truncated, _ = env.step(int(obs["action_mask"].argmax()))
        if terminated or truncated:
            obs, _ = env.reset()


def play_vector(envs, n_steps, seed=0):
    """Take the first legal action in each row of a vector environment."""
    obs, _ = envs.reset(seed=seed)
    for _ in range(n_steps):
        obs, *_ = envs.step(obs["action_mask"].argmax(axis=1))

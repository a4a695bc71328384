"""RLlib's PPO on the rollouts and networks of Stable-Baselines3. One iteration is one rollout and its update.

Each runner executes SB3's own rollout loop on a subset of the environments. SB3's update is performed by one learner,
or by several that split each minibatch.
"""

"""RLlib's PPO on the rollouts and networks of Stable-Baselines3. One iteration is one rollout and its update.

Each runner runs SB3's own rollout loop on a share of the environments. One learner, or several that share each
minibatch, carry out SB3's update.
"""

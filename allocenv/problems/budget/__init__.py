"""Rollout budget: allocation of rollouts to prompts while a language model is trained."""

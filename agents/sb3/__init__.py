"""Stable-Baselines3 integration: agents for its algorithms, set-based policies, and a wrapper for trained models."""

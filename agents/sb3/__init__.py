"""Stable-Baselines3: its algorithms as agents, policies for sets of slots and bins, and its models in evaluations."""

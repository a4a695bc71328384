"""Adapters from a `Batch` to Gymnasium (`single`, `vector`), Stable-Baselines3, PettingZoo and RLlib.

The adapters contain no problem-specific logic. The remaining modules are shared helpers.
"""

"""Adapters from a `Batch` to Gymnasium (`single`, `vector`), Stable-Baselines3, PettingZoo and RLlib.

They hold no rules of any problem. The other modules of this package contain what the adapters share.
"""

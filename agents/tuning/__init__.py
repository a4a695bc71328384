"""Hyperparameter search, on this machine or on Ray. Start with `run.py`."""

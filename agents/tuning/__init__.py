"""Hyperparameter search: what `allocenv tune` runs."""

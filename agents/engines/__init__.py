"""Execution engines of evaluation and training: `local` (this process and its forks) or `ray` (a cluster)."""

"""Readers of cluster snapshots, one for each format. Start with `registry.py`."""

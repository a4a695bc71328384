"""Cluster snapshot readers, one per format. Start with `registry.py`."""

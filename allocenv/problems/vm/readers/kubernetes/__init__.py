"""Reader of Kubernetes snapshots. Start with `reader.py`."""

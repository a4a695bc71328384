"""A snapshot of a cluster, which is an instance of this problem. Start with `cluster.py`."""

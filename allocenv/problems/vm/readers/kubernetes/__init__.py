"""Kubernetes snapshot reader. Start with `reader.py`."""

"""Text and pictures of a cluster. Start with `figure.py`."""

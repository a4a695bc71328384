"""The rewards (`reward.py`), and the estimates of what a decision will gain."""

"""The reward (`reward.py`), and the objectives whose decrease it pays for (`objective.py`)."""

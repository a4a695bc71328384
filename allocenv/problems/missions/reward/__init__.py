"""The reward (`reward.py`), and the objective that it forecasts (`objective.py`)."""

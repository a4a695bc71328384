"""Migration plans for a snapshot. Start with `planner.py`."""

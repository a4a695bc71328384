"""`allocenv plan experts`. Start reading at `planner.py`."""

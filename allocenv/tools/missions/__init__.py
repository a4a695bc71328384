"""The planner for mission files, behind `allocenv plan task`. Start reading at `planner.py`."""

"""Migration plans for a snapshot. Start with `pipeline.py`, which leads from a file to a plan (`result.py`).

`planner.py` finds the moves with `search/`, and assembles them with `plan/`. `output/` writes and shows the result.
"""

"""The `missions` problem: an agent builds the schedule of a mission, one task and its team at a time.

Start reading at `model.py`. The README in the parent folder has the results and a map of the modules.
"""

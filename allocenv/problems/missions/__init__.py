"""The `missions` problem: an agent builds the schedule of a mission, one task and its team at a time.

Start reading at `model.py`. README.md has the results and a map of the modules.
"""

"""The `missions` problem: an agent builds the schedule of a mission, one task and its team at a time.

Start reading at `model.py`. `routing/` is the search for routes and teams, which the planner uses too.
"""

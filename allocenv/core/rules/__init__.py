"""A user's own rules on a built-in problem: a constraint, a cost, an objective and metrics. Start at `problem.py`."""

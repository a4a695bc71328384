"""From the user's arguments to the problem, instances, agents and baselines of an evaluation."""

"""The next rollouts for the prompts in a log. Start with `pipeline.py`, which leads from a file to a plan."""

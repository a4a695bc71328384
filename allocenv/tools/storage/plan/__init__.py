"""Cache settings for a block trace. Start with `pipeline.py`, which leads from a file to a plan."""

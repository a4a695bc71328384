"""Schedules for mission files. Start with `pipeline.py`, which leads from a file to a plan."""

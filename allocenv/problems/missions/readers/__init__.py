"""Readers of mission files (`mission.py`) and of the published benchmarks (`benchmarks.py`)."""

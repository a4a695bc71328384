"""Policies for the simulated environment (`registry.py`), and allocation rules for the replay of a run (`rules`)."""

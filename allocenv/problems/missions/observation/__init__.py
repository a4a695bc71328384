"""What an agent observes of a mission: the open tasks, the crews, and the offers with their consequences.

`columns.py` lists the features. `describe.py` computes them once for each state, and both the plain arrays
(`arrays.py`) and the graph (`graph.py`) show them. To add a feature, append a line to its table and assign that column
in `tasks.py`, `fleet.py`, `offers.py` or `consequences.py`.
"""

"""The exact solver: column generation and a CP-SAT model. Start reading at `solver.py`."""

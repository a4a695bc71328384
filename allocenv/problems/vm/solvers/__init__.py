"""Solvers for VM rescheduling: greedy, annealing, exact, and the baselines from the literature."""

"""Solvers for VM rescheduling by name: greedy, annealing, exact, and the baselines from the literature."""

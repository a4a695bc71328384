"""Solvers for VM rescheduling: greedy, ruin and recreate, exact, and the baselines from the literature."""

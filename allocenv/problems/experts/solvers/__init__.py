"""Solvers for expert placement. `registry.py` lists them."""

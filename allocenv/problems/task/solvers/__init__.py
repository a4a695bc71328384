"""Solvers of task allocation: rules, learned policies, search and the exact solver; `registry.py` lists them."""

"""The solvers of task allocation: rules, the learned linear policy and search. `registry.py` lists them."""

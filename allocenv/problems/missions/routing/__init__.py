"""Coalition routing: the solver for mission files and for the benchmarks DCMRTA and HeteroMRTA.

Start reading at `model.py`, then `annealing.py`. Callers use `planner.plan_routing`.
"""

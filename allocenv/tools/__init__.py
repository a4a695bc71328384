"""Tools for operators: a file in, a checked plan out. `registry.py` lists the function of each problem that plans.

This package imports nothing, so that each tool stays light.
"""

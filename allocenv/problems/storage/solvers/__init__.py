"""Placement policies for hybrid storage. `registry.py` lists them."""

"""Work in other processes. Start with `pool.py`."""

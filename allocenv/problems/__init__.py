"""The problems, one folder each, with the environment at its top. `registry.py` lists them."""

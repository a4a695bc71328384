"""The rules, the linear policy and the search for `missions`. `registry.py` lists them."""

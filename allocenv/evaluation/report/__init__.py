"""`allocenv compare` and its HTML report."""

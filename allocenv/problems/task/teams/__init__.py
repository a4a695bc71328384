"""Building cheap teams for open tasks. The environment's proposals and the solvers both rest on it."""

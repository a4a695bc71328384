"""Building cheap teams for open tasks. Used by both the environment's proposals and the solvers."""

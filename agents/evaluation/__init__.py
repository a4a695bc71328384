"""What `allocenv.evaluate` does with agents: line them up, choose their instances, and run them beside the solvers."""

"""What an evaluation of `task` says about its baselines."""

"""The part of `allocenv evaluate` and `allocenv compare` that deals with agents and their training runs."""

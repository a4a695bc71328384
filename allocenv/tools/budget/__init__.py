"""Tools for rollout budgets: a plan from a trainer's log, and adapters for TRL and verl."""

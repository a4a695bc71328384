"""Tools for rollout budgets: `Allocator`, its adapters for TRL and verl, and a plan from a log."""

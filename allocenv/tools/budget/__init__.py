"""Tools for rollout budgets: `Allocator`, its adapters for TRL, and a plan from a log."""

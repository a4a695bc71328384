"""Where training, tuning and evaluation run: `local` (this process and its forks) or `ray` (a cluster)."""

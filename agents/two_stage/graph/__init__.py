"""The two-stage agent on a problem's graph: its network, its distribution over decisions, and its rollouts."""

"""The budget's hard variant: an update has two rounds of rollouts, and a simulated model learns from them."""

"""Rules that divide the rollouts of a training step: one module per published rule or family, listed in `registry`."""

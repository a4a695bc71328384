"""Where clusters come from: generators, sources for training, and the fixed sets for evaluation."""

"""Where questions come from: the generator, and the fixed sets for evaluation."""

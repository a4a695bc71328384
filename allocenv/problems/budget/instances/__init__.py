"""Where episodes start: the generator, and the fixed sets for evaluation."""

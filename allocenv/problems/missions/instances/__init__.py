"""Where missions come from: generators, and the fixed sets for evaluation."""

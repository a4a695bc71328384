"""Where missions come from: generators, files, and the fixed sets for evaluation."""

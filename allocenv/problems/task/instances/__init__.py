"""Where instances come from: generators, files, and the fixed sets for evaluation."""

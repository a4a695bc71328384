"""Where traces come from: generators, known traces, and the fixed sets for evaluation."""

"""The `evolution` agent: CMA-ES on the few weights of a problem's own compiled policy."""

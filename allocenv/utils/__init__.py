"""General-purpose helpers for files, errors, hashes and the console."""

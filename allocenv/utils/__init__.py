"""General-purpose helpers for files, errors, options, hashes and the console."""

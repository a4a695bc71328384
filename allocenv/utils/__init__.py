"""Helpers that know nothing of allocation: files, errors, hashes, the console."""

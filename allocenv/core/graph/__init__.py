"""The graph observation, and how a problem writes it."""

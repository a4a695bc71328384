"""Voting with a live model: `allocenv.vote` and the command `allocenv vote`."""

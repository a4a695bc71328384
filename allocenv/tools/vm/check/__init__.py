"""`allocenv check vm`: a plan is replayed on a newer snapshot."""

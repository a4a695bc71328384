"""The data of a run: its roles, what the weights have seen of it, and whether a test is fair to them."""

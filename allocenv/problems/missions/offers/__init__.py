"""The choices that an agent has: open tasks, each with some teams. Start with `offers.py`."""

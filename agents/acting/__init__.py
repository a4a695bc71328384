"""A trained agent at work: its interface (`agent.py`), its masks, and what it knows about its training."""

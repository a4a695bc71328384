"""A trained agent at work: its interface (`agent.py`), its masks and its stop rule."""

"""The search for moves (`search.py`), and the goals and scenarios that it serves."""

"""A plan's files and pictures (`outputs.py`), and its text for the terminal (`report.py`)."""

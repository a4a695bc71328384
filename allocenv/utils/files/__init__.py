"""Reading, writing and finding files. Start with `io.py`."""

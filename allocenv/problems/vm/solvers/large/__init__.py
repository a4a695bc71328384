"""Planning for large clusters in parts. Start reading at `divide_and_conquer.py`."""

"""The two forms of the storage environment. Each module holds the step of one; see `mode.py`."""

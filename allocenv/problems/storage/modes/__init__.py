"""The two forms of the storage environment. Each module holds the features and the step of one; see `mode.py`."""

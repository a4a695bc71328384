"""The simulator of a hybrid storage system, which the environment and all policies share. Start with `serving.py`."""

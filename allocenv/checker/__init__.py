"""Checks of a problem's class against the contract of `Problem`. Start reading at `check.py`."""

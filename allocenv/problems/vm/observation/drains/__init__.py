"""The moves that would empty a machine, which view 2 shows. Start reading at `state.py`."""

"""`Allocator`, which chooses the prompts of a real trainer. Start with `allocator.py`."""

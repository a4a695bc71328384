"""`Allocator`, which divides a trainer's rollouts among prompts. Start with `allocator.py`."""

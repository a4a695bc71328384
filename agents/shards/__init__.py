"""One PPO training on many cores. Start reading at `agent.py`."""

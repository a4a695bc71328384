"""Foresight, an online learner of page values that is guarded by shadow simulations. Start reading at `agent.py`."""

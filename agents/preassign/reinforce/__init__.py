"""Training by REINFORCE, with pair inputs and a price of waiting: the agent `preassign`. Start at `agent.py`."""

"""Pre-assign agent of the task allocation paper. Start reading at `agent.py`."""

"""The pre-assign agent from the task allocation paper. Start reading at `agent.py`."""

"""The online agent `page_value`. Start reading at `agent.py`."""

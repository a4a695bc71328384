"""The graph of a cluster: departures, arrivals and their follow-ups. Start reading at `schema.py`."""

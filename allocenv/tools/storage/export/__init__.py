"""`allocenv export storage`: a placement policy as a C header. Start reading at `exporter.py`."""

"""Migration plans for a snapshot. Start with `planner.py`; `document.py` defines what it returns.

- Search: `goals`, `repair`, `search`, `consolidation`, `drain`, `replicas` and `preferences`, built on `transfers`.
- From transfers to a plan: `assembly`, with `effects`, `reasons`, `waves` and `violations`.
- Output: `outputs`, with `files`, `export`, `picture` and `overview`; `report` and `summary` for the terminal.
- Checking a plan against a newer snapshot: `check` and `check_report`.
"""

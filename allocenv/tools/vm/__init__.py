"""Migration plans for a snapshot. Start with `pipeline.py`, which leads from a file to a plan (`result.py`).

- From a snapshot in memory to the content of plan.json: `planner` and `document`.
- Search: `goals`, `repair`, `search`, `consolidation`, `drain`, `replicas` and `preferences`, built on `transfers`.
- From transfers to a plan: `assembly`, with `effects`, `reasons`, `waves` and `violations`.
- Output: `outputs`, with `files`, `export`, `picture` and `overview`; `report` and `summary` for the terminal.
- Checking a plan against a newer snapshot: `check` and `check_report`.
"""

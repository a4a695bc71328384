"""What agents observe.

- `teams.py`: with whole teams as actions, the default.
- `raw.py`: with `action="entity"`.
"""

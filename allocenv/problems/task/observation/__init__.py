"""What agents observe.

- `teams.py`: with whole teams as actions, the default.
- `entities.py` and `placements.py`: with `action="entity"`.
- `raw.py`: with `observation="raw"`, in place of `entities.py`.
"""

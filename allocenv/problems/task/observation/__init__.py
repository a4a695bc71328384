"""What agents observe.

- `teams.py`: with whole teams as actions, the default.
- `members.py` and `member_graph.py`: with `action="member"`, as arrays and as a graph.
- `raw.py`: with `action="entity"`.
"""

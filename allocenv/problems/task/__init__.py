"""Multi-entity task allocation: teams of entities travel to tasks that need their combined abilities.

Start reading at `model.py`. With whole teams as actions, `proposals.py` has the dynamics and `reward.py` the reward.
`teams/` builds those teams. In `members/`, the agent builds them itself. `paper/` reproduces the published
environments step by step.
"""

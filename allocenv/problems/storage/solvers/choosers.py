"""The ways in which a compiled replay can make the agent's decisions, with the agent's own actions."""

BY_RULE = 0
IN_HINDSIGHT = 1  # an oracle: it takes the action with the highest gain that `reward/reward.py` estimates
AT_RANDOM = 2  # a random legal slot, and then a random legal device
NOT_AT_ALL = 3
BY_READAHEAD = 4  # only for prefetching

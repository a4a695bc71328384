"""The form with `action="member"`, in which the agent builds each team itself, one member at a time.

- `dynamics.py`: the legal actions, the step and the reward. Start reading here.
- `state.py`: the arrays that this form adds to the model's state.
- `estimates.py`: what a team is likely to cost, from one ranking of the entities.
- `partners.py`: the cheapest way to complete a team with one or two more entities.
"""

"""Paper mode: the published environments of arXiv 2407.00496, reproduced step by step, quirks included.

- `published.py`: their constants and instances.
- `dynamics.py`: their step functions.
- `adapter.py`: drives them with the actions of our model.
"""

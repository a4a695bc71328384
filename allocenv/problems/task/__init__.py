"""Multi-entity task allocation: teams of entities travel to tasks that need their combined abilities.

Start reading at `model.py`. README.md has a map of the modules.
"""

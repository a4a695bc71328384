"""The parts of a hyperparameter search. `agents/tune.py` puts them together."""

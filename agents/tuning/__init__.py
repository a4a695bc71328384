"""The parts of a hyperparameter search. `agents/tuning/run.py` puts them together."""

"""Playing methods on instances, for training, evaluation and the benchmark alike. Start at `runner.py`."""

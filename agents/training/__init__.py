"""The training loop and the files of a run: checkpoints, TensorBoard curves, validation results and baselines."""

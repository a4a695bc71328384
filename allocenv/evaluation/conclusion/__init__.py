"""The end of `train`: the validation of its runs, and for a problem of the user's, the verdict of `evaluate`."""

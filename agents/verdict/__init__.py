"""The last word of `train`: which of its runs to use, and how that compares with the best rule."""

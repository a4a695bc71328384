"""Evaluation of solvers and policies: paired on the same data, with intervals."""

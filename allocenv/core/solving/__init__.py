"""Solvers and policies: their interfaces, their clock, and the rollout and replay of their plans."""

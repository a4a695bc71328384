"""The solver `linear_cma`: a linear score of teams, whose weights are trained with CMA-ES.

How teams are built and scored, and what the weights mean, is in `task/teams/`, because the environment uses that too.
"""

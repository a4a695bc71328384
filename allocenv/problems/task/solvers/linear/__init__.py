"""The solver `linear_cma`: a linear score of teams, whose weights are trained with CMA-ES.

Team building, scoring and the weight layout live in `task/teams/`, because the environment uses them too.
"""

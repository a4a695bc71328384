"""Evaluation of agents and solvers: paired on the same instances, with confidence intervals.

An evaluation passes through the folders in this order. `inputs` chooses the problem, instances, agents and baselines.
`running` checks and plays them. `analysis` reduces the rows to one summary for each method, `tables` shows
these, and `files` stores them. Users get all of that as `Results`.

`report` brings several evaluations and training runs together on one page. `suite` is the benchmark, which trains
algorithms on all problems and scores them on one scale. `conclusion` is the end of `train`.
"""

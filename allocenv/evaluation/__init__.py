"""Evaluation of agents and solvers: paired on the same instances, with confidence intervals.

`setting` chooses the problem and the instances, `baselines` the methods to compare with, and `job` describes the whole
for other processes. `from_runs` takes the problem from a training run. `run` carries the job out with the `runner`,
checks for `leakage`, and returns `Results`. `comparisons` does the same for a problem's own comparison on recorded
data.

`summary` reduces the `ResultData` to one record per method, with the intervals of `core.statistics`. `tables`, `charts`
and `html` present these records, and `compare` brings several folders together. `Results` is the data with its table.

`suite` is the benchmark, which trains algorithms on all problems and scores them on one scale.
"""

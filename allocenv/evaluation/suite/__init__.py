"""The benchmark suite: algorithms are trained on the same frozen tasks, and scored on one scale.

`tasks` lists the tasks, and `anchors` holds the results that define their scale. `entries` turns what a user passes
into one of the `algorithms` or `config_algorithms`, and `fair_configs` refuses a config that would break the rules.
`job` trains one algorithm on one task with one seed, under a `meter` and with a `curve`, and gives its agent an `exam`,
which results in a `Record`; `run` does that for all, and resumes. `scoring/` reduces and presents the records.
"""

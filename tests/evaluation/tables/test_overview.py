"""The table of several evaluations, and what an agent does differently from the rule."""

from dataclasses import replace

import numpy as np
import pytest

from allocenv.core.reporting.rows import Row
from allocenv.evaluation.analysis.behaviour import compare_behaviour
from allocenv.evaluation.results import Results, ResultsByProblem

KINDS = {"mine": "yours", "greedy": "naive", "two_stage": "pretrained", "planner": "planner"}


def results_of(problem, **costs_by_method):
    rows = [
        Row(method, f"i{index}", 9.0, cost, -np.inf, 1, True, 0.1, 0.1)
        for method, costs in costs_by_method.items()
        for index, cost in enumerate(costs)
    ]
    return Results(problem, "test", "cost", rows, KINDS, naive="greedy", rules=("rule",))


def together(*evaluations):
    return ResultsByProblem({results.name: results for results in evaluations})


def lines_of(results):
    return [" ".join(line.split()) for line in str(results).splitlines()]


VM = results_of("vm", greedy=[4, 4], rule=[2, 2], mine=[0.99, 1.01], planner=[0.5, 0.5])
TASK = replace(
    results_of("task", greedy=[-1, -1], rule=[-4, -4], mine=[-2, -4]), objective="value", higher_is_better=True
)


def test_each_agent_has_a_row_and_the_legend_and_the_advice_come_once():
    header, _, *lines = lines_of(together(VM, TASK))

    assert header == "problem objective naive heuristic yours vs. heuristic"
    assert lines == [
        "vm cost ↓ 4.000 2.000 1.000 50.0% ± 6.4 better",
        "task value ↑ 1.000 4.000 3.000 -25.0% ± 317.7, undecided",
        "",
        "Test instances per problem: 2. ↑ means higher is better, and ↓ means lower is better.",
        "± is the 95% confidence interval.",
        "Undecided means that the difference is not statistically significant.",
        "Heuristics: rule (vm), rule (task).",
        "vm: Use mine: it is 50.0% better than the heuristic rule.",
        "task: Use the heuristic rule, which is simpler: your agent is 25.0% worse, "
        "but the difference is not significant.",
    ]


def test_the_pretrained_agent_has_a_column_beside_the_users():
    results = results_of("vm", greedy=6 * [4], rule=6 * [2], mine=6 * [2.0006], two_stage=6 * [1])

    _, _, mine, _, legend, *_ = lines_of(together(replace(results, origin="synthetic data")))

    assert mine == "vm cost ↓ 4.000 2.000 2.001 0.03% ± 0.00 worse 50.0% better"
    assert "synthetic data" in legend


@pytest.mark.parametrize(("costs", "advised"), [([1, 1], "the pretrained agent"), ([0.5, 3], "the heuristic rule")])
def test_the_advice_names_the_pretrained_agent_only_if_it_beats_the_heuristic(costs, advised):
    results = results_of("vm", greedy=6 * [4], rule=6 * [2], mine=6 * [3], two_stage=3 * costs)

    assert f"vm: Use {advised}" in str(together(results))


def test_markdown_and_pandas_have_the_same_rows():
    task = together(VM, TASK).to_pandas().loc["task", "mine"]

    assert (task.reference_objective, task.objective) == (4, 3)
    assert task.percent_low < task.percent == pytest.approx(-25)
    assert "| task | value ↑ | 1.000 | 4.000 | 3.000 | -25.0% ± 317.7, undecided |" in (
        together(VM, TASK).to_markdown()
    )


@pytest.mark.parametrize(("costs", "cell"), [([1, 2.8], "-5.0%, undecided"), ([1.2, 3], "+5.0%, undecided")])
def test_an_undecided_pretrained_agent_still_shows_which_way_it_differs(costs, cell):
    results = results_of("vm", greedy=[4, 4], rule=[2, 2], mine=[3, 3], two_stage=costs)
    results = replace(results, kinds={**results.kinds, "two_stage": "pretrained"})

    assert lines_of(together(results))[2].endswith(cell)


def test_the_longest_objective_fits_on_one_line_beside_two_undecided_agents():
    costs = {"greedy": [-1, -1], "rule": [-2, -2], "mine": [-2, -2.02], "two_stage": [-2, -2.04]}
    results = replace(results_of("storage", **costs), objective="value/100 rollouts", higher_is_better=True)

    assert lines_of(together(results))[2].startswith("storage value/100 rollouts ↑ 1.000")


def test_a_problem_shows_its_parameters_only_if_it_has_several_settings():
    evaluations = together(VM, replace(VM, name_ending="-n_pms=20"), replace(TASK, name_ending="-n_tasks=5"))

    _, _, *lines = lines_of(evaluations)

    assert [line.split()[0] for line in lines[: lines.index("")]] == ["vm", "vm-n_pms=20", "task"]


def test_without_an_agent_of_the_user_the_row_is_the_pretrained_one():
    results = results_of("vm", planner=[1], two_stage=[2], rule=[3])

    assert list(together(results).to_pandas().index) == [("vm", "two_stage")]


def test_a_difference_to_zero_is_not_in_per_cent():
    assert " 1.5 ± 0.1 worse" in str(together(results_of("vm", rule=[0, 0], mine=[1.49, 1.51])))


def test_an_invalid_plan_has_no_objective_and_its_warning_names_the_problem():
    rows = [replace(row, legal=row.method != "mine") for row in VM.rows]

    lines = lines_of(together(replace(VM, rows=rows), TASK))

    assert lines[0] == "vm | Warning: mine: ILLEGAL on 2 of 2 instances."
    assert "vm cost ↓ 4.000 2.000 mine (ILLEGAL) invalid –" in lines


def test_only_the_cautions_are_kept_of_a_problems_notes():
    text = str(together(replace(VM, details={"notes": ["Parameters: n_pms=20.", "Caution: this."]}), TASK))

    assert "vm | Caution: this." in text
    assert "Parameters" not in text


def test_behaviour_is_what_differs_clearly_apart_from_the_objective_and_repetitions():
    results = results_of("vm", rule=[2, 2, 2], mine=[1.0, 1.1, 0.9])
    metrics = {
        "rule": {"moves": [10, 10, 10], "mean_size": [3, 3, 3], "noise": [5, 5, 5], "gain": [14, 14, 14]},
        "mine": {"moves": [8.9, 9, 9.1], "mean_size": [5.9, 6, 6.1], "noise": [1, 9, 7], "gain": [16, 15.8, 16.2]},
    }
    metrics = {method: values | {"migrations": values["moves"]} for method, values in metrics.items()}
    rows = [
        replace(row, metrics={name: values[int(row.instance[1])] for name, values in metrics[row.method].items()})
        for row in results.rows
    ]

    behaviour = compare_behaviour(replace(results, rows=rows), "mine", "rule")

    assert behaviour.rows == [("mean size", "6.000", "3.000"), ("moves", "9.000", "10.000")]

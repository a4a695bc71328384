"""The table of several evaluations, and what an agent does differently from the rule."""

import io
import re
from dataclasses import replace

import numpy as np
import pytest
from rich.console import Console

from allocenv.agents.files.runs import CheckpointInfo
from allocenv.core.instances.origin import REAL, SUPPLIED, SYNTHETIC
from allocenv.core.reporting.rows import Row
from allocenv.evaluation.analysis.behaviour import compare_behaviour
from allocenv.evaluation.results import Results, ResultsByProblem
from allocenv.evaluation.tables.overview import overview_of_all, print_evaluations
from allocenv.utils.notes import Note, Weight

KINDS = {"mine": "yours", "greedy": "naive", "two_stage": "pretrained", "planner": "planner"}


def results_of(problem, **costs_by_method):
    rows = [
        Row(method, f"i{index}", 9.0, cost, -np.inf, 1, True, 0.1, 0.1)
        for method, costs in costs_by_method.items()
        for index, cost in enumerate(costs)
    ]
    return Results(problem, "test", "cost", rows, KINDS, naive="greedy", rules=("rule",), origin=SYNTHETIC)


def together(*evaluations):
    return ResultsByProblem({results.name: results for results in evaluations})


def lines_of(results):
    return [" ".join(line.split()) for line in str(results).splitlines()]


VM = results_of("vm", greedy=[4, 4], rule=[2, 2], mine=[0.99, 1.01], planner=[0.5, 0.5])
TASK = replace(
    results_of("task", greedy=[-1, -1], rule=[-4, -4], mine=[-2, -4]), objective="value", higher_is_better=True
)


def test_each_agent_has_a_row_in_which_every_difference_has_a_word():
    header, _, *lines = lines_of(together(VM, TASK))

    assert header == "problem objective naive heuristic yours vs. naive vs. heuristic"
    assert lines == [
        "vm cost ↓ 4.000 2.000 1.000 75.0% better 50.0% ± 6.4 better",
        "task value ↑ 1.000 4.000 3.000 200.0% better* 25.0% ± 317.7 worse*",
        "",
        "Tested on synthetic data. ± is the 95% confidence interval over the instances. * Not significant.",
    ]


def test_the_pretrained_agent_has_a_column_beside_the_users():
    results = results_of("vm", greedy=6 * [4], rule=6 * [2], mine=6 * [2.0006], two_stage=6 * [1])

    assert lines_of(together(results))[2] == "vm cost ↓ 4.000 2.000 2.001 50.0% better 0.03% worse 1.000"


def test_only_a_problem_with_the_users_data_gets_advice():
    text = str(together(replace(VM, origin=SUPPLIED), replace(TASK, origin=REAL)))

    assert "Tested on user-supplied data (vm), real data (task)." in text
    assert text.endswith("significant.\nvm: Use mine: it is 50.0% better than the heuristic rule.")


def test_a_reference_that_only_some_problems_have_is_named_beside_the_others():
    overview = overview_of_all([VM, TASK, replace(TASK, problem="budget")], reference="planner")

    assert "The reference is planner (vm), rule (task, budget)." in overview.legend


def test_two_settings_of_one_problem_name_their_agents():
    assert "agent" in overview_of_all([VM, replace(VM, name_ending="-source=february")]).headers


def test_markdown_and_pandas_have_the_same_rows():
    task = together(VM, TASK).to_pandas().loc["task", "mine"]

    assert (task.reference_objective, task.objective) == (4, 3)
    assert task.percent_low < task.percent == pytest.approx(-25)
    assert "| task | value ↑ | 1.000 | 4.000 | 3.000 | 200.0% better" in together(VM, TASK).to_markdown()
    assert "<td>25.0% ± 317.7 worse*</td>" in together(VM, TASK)._repr_html_()


def test_the_naive_baselines_value_gives_way_to_a_row_that_would_wrap():
    costs = {"greedy": [-1, -1], "rule": [-2, -2], "mine": [-2, -2.02], "two_stage": [-2, -2.04]}
    results = replace(results_of("storage", **costs), objective="value per unit of tokens", higher_is_better=True)

    row = lines_of(together(results))[2]

    assert row == "storage value per unit of tokens ↑ 2.000 2.010 101.0% better 0.5% ± 6.4 better* 2.020"


@pytest.mark.parametrize("width", [80, 100])
def test_no_row_wraps_beside_long_names_and_an_earlier_checkpoint(width):
    costs = {"greedy": [-1, -1], "rule": [-2, -2], "mine": [-2, -2.3], "maskable_ppo": [-1.5, -1.7]}
    results = replace(
        results_of("storage", **costs),
        objective="value per unit of tokens, less their price",
        higher_is_better=True,
        kinds=KINDS | {"maskable_ppo": "yours"},
        checkpoints={"mine": (CheckpointInfo(True, 14_400, 25_600, 25_600),)},
    )
    console = Console(file=io.StringIO(), width=width)

    print_evaluations(console, [results, VM])

    table, _, below = re.sub(" +\n", "\n", console.file.getvalue()).partition("\n\n")
    assert len(table.splitlines()) == 2 + 3
    assert "value per unit of tokens, less their price ↑" in " ".join((table + below).split())
    assert "storage | mine: checkpoint at 14,400 of 25,600 steps." in below


def test_a_problem_shows_its_parameters_only_if_it_has_several_settings():
    evaluations = together(VM, replace(VM, name_ending="-n_pms=20"), replace(TASK, name_ending="-n_tasks=5"))

    _, _, *lines = lines_of(evaluations)

    assert [line.split()[0] for line in lines[: lines.index("")]] == ["vm", "vm-n_pms=20", "task"]


def test_evaluations_that_no_name_tells_apart_get_numbers_which_the_legend_explains():
    lines = lines_of(ResultsByProblem({"first": VM, "second": VM}))

    assert lines[2].startswith("vm [1] cost")
    assert "Numbers in brackets mark separate evaluations" in " ".join(lines)


def test_without_an_agent_of_the_user_the_row_is_the_pretrained_one():
    results = results_of("vm", planner=[1], two_stage=[2], rule=[3])

    assert list(together(results).to_pandas().index) == [("vm", "two_stage")]


def test_a_difference_to_zero_is_not_in_per_cent():
    assert " 1.500 ± 0.127 worse" in str(together(results_of("vm", rule=[0, 0], mine=[1.49, 1.51])))


def test_an_invalid_plan_has_no_objective_and_its_warning_names_the_problem():
    rows = [replace(row, legal=row.method != "mine") for row in VM.rows]

    lines = lines_of(together(replace(VM, rows=rows), TASK))

    assert lines[-1] == "vm | Warning: mine: ILLEGAL on 2 of 2 instances."
    assert "vm cost ↓ 4.000 2.000 mine (ILLEGAL) invalid – –" in lines


def test_only_the_cautions_are_kept_of_a_problems_notes():
    notes = (Note("Parameters: n_pms=20.", Weight.SETTING), Note("this.", Weight.CAUTION))
    text = str(together(replace(VM, notes=notes), TASK))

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

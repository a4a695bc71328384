"""`allocenv list PROBLEM` describes each baseline, in a screen or two."""

import re
from pathlib import Path

import pytest

from allocenv.agents.config import RunConfig
from allocenv.examples.tardiness import edd
from allocenv.problems.registry import REGISTRY, built_in_names, make_problem, solvers_of, spec_of

MAX_LINES = 50

#: The parameters with which a problem has further solvers.
OTHER_PARAMS = {
    "vm": [{"objective": "empty"}],
    "storage": [{"mode": "migration"}],
    "task": [{"action": "entity"}],
}


def description_of(name, out):
    (description,) = re.findall(rf"(?m)^ {name} +(.*?) *$", out)
    return description


@pytest.mark.parametrize("name", REGISTRY)
def test_each_baseline_has_a_line_that_begins_with_its_name(name, succeeds):
    out = succeeds("list", name)
    problems = [make_problem(name, **params) for params in ({}, *OTHER_PARAMS.get(name, ()))]

    for solver in {"random", *(solver for problem in problems for solver in solvers_of(problem))}:
        assert len(description_of(solver, out).split()) >= 4, solver
        assert solver in {"random", *spec_of(problems[0]).solver_descriptions}
    assert "validation" in out
    assert len(out.splitlines()) <= MAX_LINES


def test_a_form_has_its_best_rule_and_in_the_details_its_features(succeeds):
    feature = make_problem("storage", mode="migration").feature_names.slots[0]

    assert "The naive baseline is no_prefetch, and the best heuristic is one of linear, heat." in succeeds(
        "list", "storage"
    )
    assert feature in succeeds("list", "storage", "--details")


def test_the_details_say_what_each_config_is_for(succeeds):
    out = " ".join(succeeds("list", "storage", "--details").split())

    assert "storage/sibyl Sibyl (ISCA 2022): C51 chooses the device of each request. storage/two_stage" in out


def test_a_users_rule_is_described_by_its_docstring(succeeds):
    out = succeeds("list", "allocenv.examples.tardiness:Tardiness")

    assert description_of("edd", out) == edd.__doc__.splitlines()[0]
    assert description_of("first_fit", out).startswith("takes the first legal item")


def test_details_are_refused_where_there_are_none(fails):
    assert "--details: expected the name of a problem" in fails("list", "vm/two_stage", "--details")


@pytest.mark.parametrize(
    "name",
    [
        "storage/migration_maskable_ppo",
        *(f"{form}/{agent}" for form in built_in_names() for agent in ("two_stage", "maskable_ppo", "ppo")),
        "budget/rounds/cma_es",
        "allocenv.examples.tardiness:Tardiness/cma_es",
    ],
)
def test_a_config_is_printed_under_any_name_that_train_takes(name, succeeds):
    Path("copy.toml").write_text(succeeds("list", name), encoding="utf-8")

    assert RunConfig.load("copy.toml").recipe == RunConfig.load(name).recipe


def test_a_file_is_printed_with_all_that_it_inherits(succeeds):
    Path("mine.toml").write_text('problem = "vm"\nagent = "two_stage"\nn_pms = 4')

    out = succeeds("list", "mine.toml")

    assert "n_pms = 4" in out
    assert "gamma = 0.85" in out

"""From a user's files to a table with gaps, and back to the plans."""

from dataclasses import replace

import numpy as np
import pytest

import allocenv
from allocenv.evaluation.analysis.summary import choose_reference
from allocenv.evaluation.files.result_files import read_results, write_results
from allocenv.evaluation.tables.latex import latex_table
from tests.support.machines import MACHINES, NAMED, Machines, fastest, slowest


@pytest.fixture
def files(tmp_path):
    """A folder of instances on which the rule `fastest` has makespans of 2 and 900."""
    folder = tmp_path / "files"
    folder.mkdir()
    np.savetxt(folder / "small.txt", np.ones((2, 2)))
    np.savetxt(folder / "tall.txt", np.tile([100, 999], (9, 1)))
    (folder / "README.md").write_text("no instance")
    return folder


def registered(best_known=None, rule=fastest, **members):
    problem_class = type("Mine", (Machines,), members)
    report = allocenv.Report(best_known=best_known or {})
    allocenv.register(allocenv.ProblemSpec(problem_class, rules={"rule": rule}, report=report))
    return problem_class()


def test_the_gap_is_the_mean_of_the_instances_gaps(files):
    results = allocenv.evaluate(registered({"small": 1, "tall": 900}), instances=files)

    assert (results.labels, results.methods) == (["small", "tall"], ["resampling", "random", "rule"])
    assert results.to_pandas(per_instance=True).query("method == 'rule'").gap.tolist() == [1, 0]
    assert "50.00%" in str(results)
    assert r"$50.00\%$" in latex_table(results)


def test_the_plans_are_saved(files, tmp_path):
    results = allocenv.evaluate(registered(), instances=files)
    write_results(results, tmp_path)

    with np.load(tmp_path / "plans.npz") as plans:
        assert len(plans) == 6
        assert plans["rule/tall/0/0"].tolist() == results.plan("rule", "tall").tolist()


def test_best_known_gains_keep_their_sign_in_files(files, tmp_path):
    def view(self, state):
        return replace(Machines.view(self, state), cost=-state.makespan)

    problem = registered({"small": 4, "tall": 1000}, maximises="gain", view=view)
    write_results(allocenv.evaluate(problem, instances=files), tmp_path)

    assert '"small": 4.0' in (tmp_path / "results.json").read_text()
    assert read_results(tmp_path).to_pandas().gap["rule"] == pytest.approx(0.3)


@pytest.mark.parametrize(
    ("best_known", "gap", "note"),
    [
        ({"small": 0, "tall": 890}, 10 / 890, "is zero"),
        ({"small": 1}, 0.5, "such as tall"),
        ({"Small": 1}, 0, "No gaps"),
    ],
)
def test_a_best_value_that_is_zero_or_missing_is_noted(files, best_known, gap, note):
    results = allocenv.evaluate(registered(best_known), instances=files, against="rule")

    assert results.to_pandas().gap["rule"] == gap
    assert note in str(results)


@pytest.mark.parametrize(("best", "caution"), [(3, "rule beats"), (-2, "rule has another sign")])
def test_an_implausible_gap_gets_a_caution(files, best, caution):
    assert caution in str(allocenv.evaluate(registered({"small": best}), instances=files, against="rule"))


def test_with_dead_ends_the_gap_covers_the_valid_plans_and_says_so(files, succeeds):
    problem = replace(registered({"small": 1, "tall": 900}), deadline=500)

    assert "| 100.00% (1/2) |" in allocenv.evaluate(problem, instances=files, against="rule").to_markdown()
    succeeds(
        "evaluate", MACHINES, "--instances", files, "--set=deadline=500", "--against=tests.support.machines:fastest"
    )


def test_a_file_may_hold_several_instances(files):
    problem = registered(read_instance=lambda self, path: (instance for instance in NAMED.values()))

    assert allocenv.evaluate(problem, instances=files / "small.txt", against="rule").labels == ["small-1", "small-2"]


def test_an_error_of_the_reader_names_the_file(files):
    (files / "solve.sh").write_text("no instance")

    with pytest.raises(RuntimeError, match=r"solve\.sh.*file_pattern"):
        allocenv.evaluate(registered(file_pattern="*"), instances=files)


@pytest.mark.parametrize("members", [{}, {"sampling_params": ()}], ids=["with a source", "without"])
@pytest.mark.parametrize("instances", [NAMED, "tests.support.machines:NAMED"])
def test_instances_keep_their_names(instances, members):
    assert allocenv.evaluate(registered(**members), instances=instances, against="rule").labels == list(NAMED)


def test_a_stored_set_holds_the_same_instances(succeeds):
    succeeds("data", "generate", MACHINES, "--out", "stored")
    generated, *stored = (
        allocenv.evaluate(MACHINES, against="first_fit", **options).fingerprints
        for options in ({}, {"instances": "stored"}, {"source": "stored"})
    )

    assert stored == [generated, generated]


def test_results_give_plans_and_final_states():
    results = allocenv.evaluate(MACHINES, instances=NAMED, against="first_fit")

    assert results.plan("first_fit", "small").tolist() == [[0, 0], [1, 0]]
    assert results.final_state("first_fit", "large").load.tolist() == [9, 0, 0, 0]
    with pytest.raises(allocenv.UserError, match="did you mean `large`"):
        results.plan("first_fit", "larg")


def gaining(**spec):
    """Return a problem whose objective is a gain: minus the makespan."""

    class Gain(Machines):
        maximises = "slack"

    allocenv.register(allocenv.ProblemSpec(Gain, **spec))
    return Gain()


def test_a_published_gain_keeps_its_sign():
    report = allocenv.Report(published=lambda instance: {"paper": 500.0, "best_known": 600.0})

    results = allocenv.evaluate(gaining(report=report), against="published_paper", limit=2)

    assert results.to_pandas().objective.item() == 500
    assert set(results.best_known.values()) == {-600}  # as a cost


def test_a_bound_that_a_plan_beats_is_not_shown(caplog):
    results = allocenv.evaluate(gaining(lower_bound=lambda problem, instance: 500.0), against="first_fit", limit=2)

    assert results.bounds == {}
    assert "For a gain, return minus its upper bound" in caplog.text


def test_a_rule_that_is_worse_than_random_is_no_reference():
    tables = [allocenv.evaluate(registered(rule=rule), seconds=0.001) for rule in (fastest, slowest)]

    assert list(map(choose_reference, tables)) == ["rule", "random"]


def test_a_rule_needs_no_registration():
    (row,) = allocenv.evaluate(MACHINES, against=[slowest], instances=[np.array([[1, 2], [3, 4]])]).rows

    assert row.plan.tolist() == [[1, 1], [0, 1]]


def test_scores_that_could_be_of_items_or_of_places_are_refused():
    problem = registered(rule=lambda state, view: state.load)

    with pytest.raises(allocenv.UserError, match=r"rule: expected it to return \(item, place\), or scores"):
        allocenv.evaluate(problem, instances=NAMED)


def test_the_check_plays_the_rules():
    with pytest.raises(allocenv.UserError, match="rule: action 1, item 0 to place 4: out of range"):
        allocenv.check_problem(registered(rule=lambda state, view: (0, 4)), episodes=1)

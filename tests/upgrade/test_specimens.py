"""What a released version has stored opens in this one, whole. Each test covers all specimens of a kind."""

from pathlib import Path

import numpy as np
import pytest

import allocenv
from allocenv.problems.environment_ids import environment_id_of, is_other_version, recorded_id
from tests.upgrade.specimens import VERSIONS, entries_of, opened

pytestmark = pytest.mark.slow

#: Another processor rounds differently, and each update of a resumed run amplifies that.
TOLERANCE = {"rel": 2e-3, "abs": 2e-4, "nan_ok": True}
#: As shares of the distance that the weights have moved. Without AVX, we measured up to 0.005 and 0.05.
DISTANCE_TOLERANCE = 0.02
DIRECTION_TOLERANCE = 0.2
#: This run amplifies rounding more. With `ATEN_CPU_CAPABILITY` set to each of its values, we measured 0.025 and 0.33.
TOLERANCE_FACTORS = {("0.16.0", "own_data"): 2.5}


def approximately(expected):
    if isinstance(expected, dict):
        return {key: approximately(value) for key, value in expected.items() if key != "all_actions"}
    if isinstance(expected, list):
        return list(map(approximately, expected))
    return pytest.approx(expected, **TOLERANCE) if isinstance(expected, float) else expected


def has_risen(entry):
    """Return whether a stored run or set is from an earlier version of its environment."""
    if entry["function"] in ("run", "resumed"):
        record = allocenv.load(entry["arguments"][0]).training_record
        return is_other_version(record.environment, record.config.environment)
    if entry["function"] == "instance_set":
        problem, _, _, params = entry["arguments"]
        present = environment_id_of(allocenv.make_problem(problem, **params))
        return is_other_version(recorded_id(None, present), present)  # a set records no id
    return False


def without_dynamics(entry, result):
    """Replace the figures that a new id may alter by whether they are sound."""
    if entry["function"] == "resumed":  # it ends with a rollout, whose length depends on the episodes
        _, total_steps = entry["arguments"]
        return result | {"step": result["step"] >= total_steps, "change": result["change"][0] > 0}
    return result | {"objectives": np.isfinite(result["objectives"]).tolist()}


@pytest.fixture
def outcomes(enter):
    """A function that opens the specimens of a kind. It returns what is found now and what was found then, by name."""

    def outcomes(kind):
        found, expected = {}, {}
        for version in VERSIONS:
            if kind in entries_of(version):
                enter(version)
            for name, entry in entries_of(version).get(kind, {}).items():
                is_exempt = has_risen(entry)  # before a run resumes, which renews its id
                for results, result in ((found, opened(entry)), (expected, entry["result"])):
                    results[version, name] = without_dynamics(entry, result) if is_exempt else result

        assert found
        return found, expected

    return outcomes


@pytest.fixture
def assert_unchanged(outcomes):
    def assert_unchanged(kind):
        found, expected = outcomes(kind)
        assert found == approximately(expected)

    return assert_unchanged


def test_runs_play_as_they_did(assert_unchanged):
    assert_unchanged("runs_play")


def test_runs_resume_to_the_weights_that_their_own_version_reached(outcomes):
    found, expected = outcomes("runs_resume")

    for name, result in expected.items():
        if isinstance(result["change"], list):
            distance, direction = result["change"]
            factor = TOLERANCE_FACTORS.get(name, 1)
            result["change"] = [
                pytest.approx(distance, rel=factor * DISTANCE_TOLERANCE),
                pytest.approx(direction, abs=factor * DIRECTION_TOLERANCE * distance),
            ]
    assert found == expected


def test_runs_are_exported(assert_unchanged):
    assert_unchanged("runs_export")


def test_new_runs_start_from_stored_weights(assert_unchanged):
    assert_unchanged("init")


def test_learning_curves_keep_their_points(assert_unchanged):
    assert_unchanged("curves")


def test_exported_weights_play_as_they_did(assert_unchanged):
    assert_unchanged("exported_weights")


def test_zips_play_as_they_did_and_sb3_learns_on(assert_unchanged):
    assert_unchanged("sb3_zips")


def test_onnx_files_decide_as_they_did(assert_unchanged, monkeypatch):
    monkeypatch.setenv("ORT_DISABLE_TELEMETRY", "1")
    pytest.importorskip("onnxruntime")
    assert_unchanged("onnx_files")


def test_every_kind_of_specimen_has_a_test():
    kinds = {kind for version in VERSIONS for kind in entries_of(version)}
    source = Path(__file__).read_text(encoding="utf-8")

    assert [kind for kind in kinds if f'("{kind}")' not in source] == []


def test_evaluations_keep_their_objectives(assert_unchanged):
    assert_unchanged("evaluations")


def test_a_benchmark_keeps_its_scores(assert_unchanged):
    assert_unchanged("benchmark_entries")


def test_a_search_keeps_its_trials_and_goes_on(assert_unchanged):
    assert_unchanged("searches")


def test_stored_sets_keep_their_instances(assert_unchanged):
    assert_unchanged("instance_sets")


def test_plans_are_checked_and_continued(assert_unchanged):
    assert_unchanged("plans")


def test_a_vote_keeps_its_samples(assert_unchanged):
    assert_unchanged("vote_samples")


def test_an_allocator_goes_on_with_the_same_rows_in_any_order(outcomes):
    found, expected = outcomes("allocator_states")

    for result in (*found.values(), *expected.values()):
        result["rows"] = sorted(result["rows"].split())
    assert found == expected


@pytest.mark.parametrize("file", ["retry.npz", "knapsack_rl.npz"])
def test_a_migrated_allocator_has_the_state_of_one_that_never_was(enter, file):
    states = []
    for version in ("0.15.0", "0.16.0"):  # both have seen the same rewards
        enter(version)
        allocator = allocenv.Allocator(40, np.arange(40) % 2, rule=Path(file).stem, group_size=4, seed=3)
        allocator.load(f"allocators/{file}")
        states.append(allocator.arrays())

    np.testing.assert_equal(*states)


def test_an_agent_that_cannot_be_converted_is_refused_with_the_reason(enter):
    enter("0.15.0")
    run = "runs/task/preassign/task_preassign"
    reason = r"allocenv 0\.15\.0 stored it in a form that cannot be converted"

    with pytest.raises(allocenv.UserError, match=reason):
        allocenv.evaluate(run, against=[], limit=1, progress=False)
    with pytest.raises(allocenv.UserError, match=reason):
        allocenv.train(run, overrides={"train.total_steps": 16}, progress=False)
    with pytest.raises(allocenv.UserError, match=reason):
        allocenv.train("task/preassign", init=run, overrides={"agent_params.width": 4}, progress=False)

"""A named instance set never changes without a new version.

A failure means that results under the same name can no longer be compared. Raise VERSION in the problem's
`instances/sets.py`, and store the new content with `python -m tests.evaluation.test_instance_sets`.
"""

import dataclasses
import json
from collections.abc import Mapping

import numpy as np
import pytest

from allocenv.core.instances.instance_sets import TEST, VALIDATION, bare_name, full_name
from allocenv.problems.registry import PROBLEMS, make_problem, spec_of
from allocenv.utils.files.io import write_atomically
from tests.support.paths import DATA

STORED_FILE = DATA / "instance_sets.json"
STORED = json.loads(STORED_FILE.read_text())  # problem -> set with its version -> label -> checksums

SETS_OF_REAL_DATA = {"vm": ["t1_validation"], "storage": ["real", "hosting", "six_disks"]}


def checked_sets(problem_name):
    return [TEST, VALIDATION, *SETS_OF_REAL_DATA.get(problem_name, [])]


def with_version(problem_name, set_name):
    return full_name(set_name, spec_of(PROBLEMS[problem_name]).instance_set_version)


def all_numbers(value):
    """Return all numbers in an instance, in order, as one flat array."""
    if isinstance(value, np.ndarray) and value.dtype.kind in "biuf":
        return np.nan_to_num(value.astype(np.float64).ravel(), posinf=0, neginf=0)
    if isinstance(value, int | float | np.number):
        return all_numbers(np.array([value]))

    if dataclasses.is_dataclass(value):
        return all_numbers([getattr(value, field.name) for field in dataclasses.fields(value)])
    if isinstance(value, Mapping):
        return all_numbers([value[key] for key in sorted(value)])
    if isinstance(value, list | tuple):
        return np.concatenate([np.zeros(0), *map(all_numbers, value)])
    return np.zeros(0)


def checksums_of(problem_name, set_name):
    """Return each instance's count of numbers, and two sums of them. A hash would differ between platforms."""
    checksums = {}
    for label, instance in make_problem(problem_name).instance_set(set_name):
        numbers = all_numbers(instance)
        weights = np.cos(np.arange(len(numbers)))  # makes the second sum depend on the order
        checksums[label] = [len(numbers), float(numbers.sum()), float(numbers @ weights)]
    return checksums


@pytest.mark.parametrize(
    ("problem_name", "set_name"),
    [
        pytest.param(problem_name, set_name, marks=[] if set_name in (TEST, VALIDATION) else [pytest.mark.data])
        for problem_name in STORED  # a new problem has no published results yet
        for set_name in checked_sets(problem_name)
    ],
)
def test_a_set_holds_the_instances_that_were_stored_for_its_version(problem_name, set_name):
    expected = STORED[problem_name][with_version(problem_name, set_name)]

    checksums = checksums_of(problem_name, set_name)

    assert checksums.keys() == expected.keys()
    for label in checksums:
        assert checksums[label] == pytest.approx(expected[label], rel=1e-6), label


def test_a_name_may_include_the_installed_version_but_no_other():
    assert bare_name("t1", 2) == bare_name("t1-v2", 2) == "t1"
    assert full_name("t1", 2) == full_name("t1-v2", 2) == "t1-v2"

    with pytest.raises(ValueError, match="Expected t1-v2, the version of this installation; got t1-v1"):
        bare_name("t1-v1", 2)


def store_new_versions():
    """Add the sets whose current version is not stored yet. A stored version is never overwritten."""
    for problem_name in PROBLEMS:
        stored_sets = STORED.setdefault(problem_name, {})
        for set_name in checked_sets(problem_name):
            versioned_name = with_version(problem_name, set_name)
            if versioned_name not in stored_sets:
                stored_sets[versioned_name] = checksums_of(problem_name, set_name)

    write_atomically(STORED_FILE, json.dumps(STORED, indent=1) + "\n")


if __name__ == "__main__":
    store_new_versions()

"""However a user names some data, every problem plays the same instances and says the same about them."""

from collections import namedtuple
from pathlib import Path

import pytest
from platformdirs import user_cache_dir

import allocenv
from allocenv.cli.app import app
from allocenv.problems.registry import REGISTRY

pytestmark = pytest.mark.slow

#: The suffix of a problem's files, and the options of `data generate` for a small one.
FILES = {
    "vm": ("json", "--machines 8"),
    "storage": ("csv", "--requests 600"),
    "task": ("json", "--entities 8 --tasks 4"),
    "missions": ("json", "--entities 2 --tasks 4"),
    "budget": ("csv", "--prompts 600 --epochs 2"),
    "voting": ("csv", "--questions 140 --max-samples 40"),
}
WITH_FILES = [name for name in REGISTRY if name != "budget/rounds"]  # which simulates its model

Outcome = namedtuple("Outcome", "objectives is_own_data note_weights")


@pytest.fixture(params=WITH_FILES)
def problem(request, tmp_path, monkeypatch):
    """Return a problem's name, in a working and home folder with two of its files in `data`, and a stored set."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CACHE_HOME", user_cache_dir())  # so that no kernel is compiled again
    for variable in ("HOME", "USERPROFILE"):
        monkeypatch.setenv(variable, str(tmp_path))

    suffix, size = FILES[request.param]
    files = [f"{size} --seed {seed} --out data/{seed}.{suffix}" for seed in range(2)]
    for options in (*files, "--instances test --limit 2 --out stored"):
        app(f"data generate {request.param} {options}".split(), standalone_mode=False)
    return request.param


def files_in(folder, pattern="*"):
    return sorted(path.as_posix() for path in Path(folder).glob(pattern))


def outcome(problem, **data):
    results = allocenv.evaluate(problem, against="naive", limit=2, progress=False, **data)
    weights = sorted(note.weight for note in results.notes)
    return Outcome([row.objective for row in results.rows], results.is_own_data, weights)


def test_all_spellings_of_the_same_data_give_the_same_result(problem):
    first, second = files_in("data")
    files, folder = [[first, second], f"{first},{second}"], ["data", ["data"]]
    groups = [
        [first, Path(first), [first], [Path(first)], f"~/{first}"],
        *([files, folder] if problem == "budget" else [files + folder]),  # for budget, a folder is one log
        ["stored", Path("stored"), ["stored"], files_in("stored", "instance-*")],
    ]

    for spellings in groups:
        as_source = [outcome(problem, source=spelling) for spelling in spellings]
        as_instances = [outcome(problem, instances=spelling) for spelling in spellings]

        assert as_source == [as_source[0]] * len(spellings)
        for result in (as_source[0], *as_instances):  # a stored set as `instances` has its setting in the caption
            assert result.objectives == as_source[0].objectives
            assert result.is_own_data


def test_a_file_remains_the_users_after_a_change_of_folder(problem, monkeypatch):
    made = allocenv.make_problem(problem, source=files_in("data")[0])
    expected = outcome(made)
    monkeypatch.chdir("stored")

    assert outcome(made) == expected
    assert expected.is_own_data

"""A folder of data means the same for every problem: it is flat, and holds no instance twice."""

import gzip
import json
import shutil
from importlib import import_module
from pathlib import Path

import numpy as np
import pytest

import allocenv
from allocenv.core.instances.instance_sets import TEST
from allocenv.evaluation.files.saving import EVALUATION_FILES
from allocenv.evaluation.inputs.setting import choose_setting
from allocenv.utils.files.folders import COMPANION_NAME, OUTPUT_NAME
from allocenv.utils.hashing import fingerprint
from allocenv.utils.notes import Weight, with_weight
from tests.support import own_inputs
from tests.support.notes import words
from tests.support.own_inputs import BRIEF, write

PROBLEMS = ("vm", "storage", "task", "missions", "budget", "voting")

every_problem = pytest.mark.parametrize("problem", PROBLEMS)


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write_folder(problem, folder="data", seeds=range(2)):
    """Write a file or a snapshot for each seed, and return the path of the first."""
    by_folder = {
        "vm": own_inputs.write_clusters,
        "task": own_inputs.write_task_files,
        "missions": own_inputs.write_days,
    }
    by_file = {"storage": own_inputs.write_trace, "budget": own_inputs.write_log, "voting": own_inputs.write_samples}

    if problem in by_folder:
        by_folder[problem](folder, seeds)
    else:
        for seed in seeds:
            by_file[problem](f"{folder}/{seed}.csv", seed=seed)
    return min(Path(folder).iterdir())


def contents(problem, source="data"):
    members = allocenv.make_problem(problem, source=source).instance_set(TEST)
    return [fingerprint(instance) for _, instance in members]


def copy(original, name, is_compressed):
    """Copy a file or a snapshot within its folder, and return the new path."""
    if original.is_dir():
        folder = Path(shutil.copytree(original, original.with_name(name)))
        for file in list(folder.iterdir()) if is_compressed else ():
            copy(file, file.stem, is_compressed)
            file.unlink()
        return folder

    target = original.with_name(name + original.suffix + (".gz" if is_compressed else ""))
    target.write_bytes(gzip.compress(original.read_bytes()) if is_compressed else original.read_bytes())
    return target


def cautions(problem, source="data"):
    return with_weight(choose_setting(problem, {}, source, None, {}).notes, Weight.CAUTION)


@every_problem
@pytest.mark.parametrize(
    "companion", [".DS_Store", "._0.csv", "__MACOSX/._0.csv", "Thumbs.db", "README", "README.md", "docs/readme.txt"]
)
def test_hidden_files_and_a_readme_are_skipped(problem, companion):
    write_folder(problem)
    expected = contents(problem)

    write(f"data/{companion}", ["Recorded on Friday."])

    assert contents(problem) == expected


@every_problem
def test_data_in_a_subfolder_is_refused_until_it_is_moved_up(problem):
    write_folder(problem)
    later = write_folder(problem, "data/february", seeds=[2])

    with pytest.raises(allocenv.UserError, match=r"^data: the subfolder february .*Move its data up"):
        contents(problem)

    later.rename(f"data/{later.name}")
    assert contents(problem)


@every_problem
@pytest.mark.parametrize("is_compressed", [False, True], ids=["renamed", "compressed"])
def test_a_copy_is_refused(problem, is_compressed):
    original = write_folder(problem)
    duplicate = copy(original, "backup", is_compressed)

    with pytest.raises(allocenv.UserError) as refusal:
        contents(problem)

    assert str(refusal.value).startswith(f"{duplicate}: its data is also in {original},")


def test_a_copy_of_a_file_of_a_users_own_problem_is_refused():
    write("data/a.txt", ["1", "first", "10 3 2", "4", "5", "6"])
    copy(Path("data/a.txt"), "b", is_compressed=False)

    with pytest.raises(allocenv.UserError, match=r"b\.txt: its data is also in .*a\.txt"):
        contents("allocenv.examples.bin_packing:BinPacking")


def test_a_log_is_recognised_in_another_format():
    write("data/1.csv", ["prompt_id,correct,rollouts", "a,1,4", "b,3,4"])
    lines = [{"prompt_id": "b", "correct": 3, "rollouts": 4}, {"prompt_id": "a", "correct": 1, "rollouts": 4}]
    write("data/1.jsonl", map(json.dumps, lines))

    with pytest.raises(allocenv.UserError, match=r"1\.jsonl: its data is also in .*1\.csv"):
        allocenv.plan("budget", "data")


def test_two_days_may_share_a_table_and_compress_it():
    for day, entities in (("monday", ["a"]), ("tuesday", ["a", "b"])):
        write(f"data/{day}_entities.csv", ["id", *entities])
        write(f"data/{day}_tasks.csv", ["id,x,y,work", "t0,1,2,5", "t1,3,4,5"])
    expected = contents("missions")

    for file in list(Path("data").glob("monday*")):
        copy(file, file.stem, is_compressed=True)
        file.unlink()

    assert contents("missions") == expected
    assert len(expected) == 2


@every_problem
def test_a_missing_file_is_called_missing_with_the_place_where_it_was_looked_for(problem, tmp_path):
    with pytest.raises(allocenv.UserError) as refusal:
        contents(problem, "absent.csv")

    assert str(refusal.value).startswith(f"absent.csv: there is no such file in {tmp_path}")


@pytest.mark.slow
def test_a_table_given_to_task_is_refused_with_a_remedy_that_works(succeeds):
    write("calls.csv", ["id,x,y,arrival", "t0,1,2,0"])

    with pytest.raises(allocenv.UserError, match="reads a JSON file for each day") as refusal:
        contents("task", "calls.csv")

    succeeds(*str(refusal.value).split("`")[-2].split()[1:])
    assert contents("task", "day.json")


@pytest.mark.slow
def test_our_own_output_within_the_folder_is_no_data(monkeypatch):
    write_folder("budget")
    expected = contents("budget")
    monkeypatch.chdir("data")

    allocenv.plan("budget", ".", out="out/plan")
    allocenv.train("budget", input=".", overrides=BRIEF | {"passes": 0.25}, progress=False)

    assert contents("budget", ".") == expected


def test_nearly_equal_test_instances_get_a_caution():
    own_inputs.write_days("data", range(3))
    assert not cautions("missions")

    own_inputs.write_day("data/again.json", seed=1, first_work=6)

    (caution,) = cautions("missions")
    assert caution.text.startswith("1 of these 4 instances, such as again.json, share many of their tasks")


def test_snapshots_of_a_cluster_that_hardly_changes_get_a_caution():
    for night in range(3):
        own_inputs.write_cluster(f"data/{night}", [1 + night, *[2, 4, 6] * 5])

    (caution,) = cautions("vm")
    assert "2 of these 3 instances" in caution.text


@pytest.mark.slow
def test_near_copies_count_as_one_and_decide_nothing():
    for number in range(4):
        own_inputs.write_day(f"data/{number}.json", seed=1, first_work=5 + number)
    own_inputs.write_day("data/other.json", seed=2)

    results = allocenv.evaluate("missions", {"mine": "missions_two_stage"}, instances="data", progress=False)

    assert (len(results.labels), results.n_independent) == (5, 2)


def test_days_with_equal_tasks_and_other_travel_times_are_no_near_copies():
    for seed in range(3):
        times = np.random.default_rng(seed).uniform(1, 9, size=(7, 7)) * (1 - np.eye(7))
        tasks = [{"id": f"t{index}", "work": 5, "place": index + 1} for index in range(6)]
        day = {"entities": [{"id": "a", "place": 0}], "tasks": tasks, "travel_times": times.tolist()}
        write(f"data/{seed}.json", [json.dumps(day)])

    assert not cautions("missions")


@pytest.mark.parametrize("name", ["license.json", "notice.json", "readme.json", "sha1.json"])
def test_data_with_the_name_of_a_document_is_read(name):
    first = write_folder("missions")
    expected = contents("missions")

    first.rename(first.with_name(name))

    assert sorted(contents("missions")) == sorted(expected)


def test_the_files_that_are_not_read_are_named():
    write_folder("missions")
    for name in ("README.md", "notice.txt", ".hidden"):
        write(f"data/{name}", ["Recorded on Friday."])

    notes = choose_setting("missions", {}, "data", None, {}).notes

    assert "notice.txt" in words(with_weight(notes, Weight.SETTING))
    assert "README.md" in words(with_weight(notes, Weight.DETAIL))
    assert ".hidden" not in words(notes)


@pytest.mark.parametrize("output", ["scores/results.json", "plan.json", "runs/missions/two_stage/mine/run.json"])
def test_our_output_in_a_subfolder_hides_no_data(output):
    write_folder("missions")
    write(f"data/march/{output}", ['{"format": "allocenv", "sessions": []}'])
    assert contents("missions")

    write_folder("missions", "data/march", seeds=[2])

    with pytest.raises(allocenv.UserError, match="the subfolder march"):
        contents("missions")


@pytest.mark.parametrize(
    "module", ["vm.output.files", "missions.pipeline", "storage.plan.pipeline", "budget.plan.pipeline"]
)
def test_no_file_of_a_plan_or_an_evaluation_is_taken_for_data(module):
    for files in (EVALUATION_FILES, import_module(f"allocenv.tools.{module}").PLAN_FILES):
        assert all(
            OUTPUT_NAME.fullmatch(name) or COMPANION_NAME.fullmatch(name) for name in (files.main, *files.others)
        )

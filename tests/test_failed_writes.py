"""Every write of a command fails in turn: there is one line, no damaged file, and the same result when repeated."""

import json
import os
import shutil
from pathlib import Path

import pytest
from matplotlib.figure import Figure

from allocenv.agents.files.checkpoint import read_checkpoint
from allocenv.agents.training.event_file import read_scalars
from allocenv.evaluation.files.result_files import read_results
from allocenv.utils.code import provenance
from allocenv.utils.errors import WriteError
from allocenv.utils.files.io import append, write_together
from tests.support.chat_server import chat_server, completion
from tests.support.full_disk import disk
from tests.support.own_files import copy_own_files
from tests.support.paths import DATA

CASES = DATA / "cases"
PLANS = {
    "vm": [CASES / "vm" / "repair_blocks_drain.json", "--drain", "n1", "--export", "kubectl"],
    "missions": [CASES / "task" / "one_trip.json", "--seconds", 0.001],
    "storage": [CASES / "storage" / "fio_v2.log"],
    "budget": [CASES / "budget" / "same_text_other_picture.jsonl", "--total", 16],
}
FILES_WITH_TIMES = ("run.json", "rows.csv", "rows.parquet", "table.md")


@pytest.fixture(autouse=True)
def _quick_and_in_one_process(monkeypatch, tmp_path):
    """Commands run dozens of times here, so they do not draw, look up versions, or wait for the disk."""
    copy_own_files(tmp_path, monkeypatch)
    monkeypatch.setattr(Figure, "savefig", lambda figure, file, **options: file.write(b"a picture"))
    monkeypatch.setattr(provenance, "_commit", lambda: None)
    monkeypatch.setattr(provenance, "_version", lambda package: None)
    monkeypatch.setattr(os, "fsync", lambda descriptor: None)


def files_in(folder):
    return [file for file in sorted(folder.rglob("*")) if file.is_file() and not file.name.endswith(".lock")]


def content_of(file):
    """Read a file as its reader would, without what differs from run to run."""
    if file.name in FILES_WITH_TIMES:
        return file.stat().st_size > 0
    if file.name == "results.json" and "rows" in json.loads(file.read_text()):
        return [(row.method, row.instance, row.objective) for row in read_results(file).rows]
    if file.name == "state.json":
        state = read_checkpoint(file.parent)
        return state["history"], [tensor.tolist() for tensor in state["weights"].values()]
    if file.name in ("arrays.safetensors", "resume.safetensors.zst"):
        return None  # `read_checkpoint` has checked it
    if file.name.startswith("events."):
        return [(event.step, event.value) for event in read_scalars(file.parent, "eval_objective/")]
    return file.read_bytes()


def contents(folder):
    """Return the content of each file by its path. The event files of a folder count as one."""
    return {str(file).partition("events.")[0]: content_of(file) for file in files_in(folder)}


def fail_every_write(cli, command, earlier_command=None):
    """Run a command into the folder `out`, which may hold the files of an earlier one. Return its number of writes."""
    out = Path("out").absolute()
    earlier_files = Path("earlier")
    earlier_files.mkdir()
    if earlier_command is not None:
        assert cli(*earlier_command, "--out", earlier_files)[0] == 0

    def start_over():
        shutil.rmtree(out, ignore_errors=True)
        if earlier_command is not None:
            shutil.copytree(earlier_files, out)

    start_over()
    before = contents(out)
    with disk(out) as undisturbed:
        status, _, err = cli(*command, "--out", out)
    assert status == 0, err
    expected = contents(out)

    new_files = [file for file in files_in(out) if not (earlier_files / file.relative_to(out)).exists()]
    assert {file.name for file in new_files} <= undisturbed.written_names

    for n in range(1, undisturbed.n_writes + 1):
        start_over()
        with disk(out, full_at=n):
            status, _, err = cli(*command, "--out", out)

        assert (status, err.count("\n")) == (2, 1), (n, err)
        assert err.startswith(f"Error: {out}"), n
        assert err.endswith("could not be written: no space left on device.\n"), n
        assert ".partial" not in err
        assert not [file for file in out.rglob(".*") if not file.name.endswith(".lock")], n

        left = contents(out)  # it raises an error for a damaged file
        if command[0] == "plan":
            assert all(left[name] in (before.get(name), expected.get(name)) for name in left), n
        lost_files = (before.keys() & expected.keys()) - left.keys()
        assert lost_files <= {str(out / "before_after.png")}, n  # it goes with its plan, before the next one is drawn

        assert cli(*command, "--out", out)[0] == 0, n
        assert contents(out) == expected, n
    return undisturbed.n_writes


@pytest.mark.long
def test_train(cli):
    assert fail_every_write(cli, ["train", "packing.toml", "--no-progress"]) > 30


@pytest.mark.long
def test_train_for_longer(cli):
    # All checkpoints are kept, since failing to remove an old one is no error.
    command = ["train", "packing.toml", "--no-progress", "--set", "train.keep_checkpoints=10"]
    assert fail_every_write(cli, [*command, "--set", "train.total_steps=12"], earlier_command=command) > 10


@pytest.mark.slow
def test_evaluate(cli):
    command = ["evaluate", "packing:Packing", "--against", "first_fit", "--seconds", 0.001, "--limit", 2]
    assert fail_every_write(cli, command) > 10


@pytest.mark.slow
@pytest.mark.parametrize("problem", PLANS)
def test_plan(cli, problem):
    assert fail_every_write(cli, ["plan", problem, "--input", *PLANS[problem]]) >= 3


@pytest.mark.slow
def test_a_plan_that_cannot_be_written_leaves_the_previous_one(cli):
    command = ["plan", "vm", "--input", *PLANS["vm"]]
    other_plan = ["plan", "vm", "--input", PLANS["vm"][0], "--export", "virtctl", "--seconds", 0.01]
    assert fail_every_write(cli, command, earlier_command=other_plan) >= 10


@pytest.mark.slow
def test_vote(cli, monkeypatch):
    pytest.importorskip("openai")
    monkeypatch.setenv("NO_PROXY", "127.0.0.1")
    Path("questions.txt").write_text("1\n2\n")

    def respond(request, authorization):
        return completion(f"\\boxed{{{request['messages'][0]['content']}}}", tokens=10)

    with chat_server(respond) as url:
        command = ["vote", "questions.txt", "--url", url, "--model", "m", "--tokens", 30, "--max-tokens", 10]
        assert fail_every_write(cli, [*command, "--concurrency", 1]) >= 7


@pytest.mark.slow
def test_exported_weights_never_part_from_their_card(cli, tmp_path):
    cli("train", "packing.toml")
    command = ["export", "weights", "runs/packing.Packing/maskable_ppo/tiny", "--name", "mine", "--out", "out"]
    assert cli(*command, "--which", "step-0000000000")[0] == 0
    before = contents(Path("out"))

    with disk(tmp_path, full_at=2):  # the weights fit, and the card does not
        status, _, err = cli(*command, "--which", "last")

    assert (status, err) == (2, f"Error: {Path('out/mine.json')} could not be written: no space left on device.\n")
    assert contents(Path("out")) == before


def test_a_failed_append_leaves_no_part_of_its_line(tmp_path):
    log = tmp_path / "log"
    append(log, "first\n")

    with disk(tmp_path, full_at=1), pytest.raises(WriteError):
        append(log, "second\n")
    append(log, "third\n")

    assert log.read_text() == "first\nthird\n"


def test_a_file_in_the_place_of_a_folder_is_named(tmp_path):
    with pytest.raises(WriteError, match=r"plan\.json could not be written: a file is in the place of one of its"):
        write_together({tmp_path / "packing.py" / "plan.json": ""})


@pytest.mark.slow
@pytest.mark.posix("limits on file sizes")
def test_a_real_limit_on_file_sizes_stops_a_checkpoint_in_one_line(cli):
    """Unlike the stand-in for the disk, the system's limit also meets the writes of compiled libraries."""
    import resource

    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (30_000, limits[1]))
    try:
        status, _, err = cli("train", "packing.toml", "--no-progress", "--set", "agent_params.width=64")
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)

    assert status == 2
    assert err.endswith("checkpoints/step-0000000000 could not be written: file too large.\n")
    assert err.count("\n") == 1

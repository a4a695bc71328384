"""Checkpoints are checkpoint atomically and read without executing code. Damaged ones are refused in one line."""

import collections
import json
import random
import shutil

import numpy as np
import pytest
import torch

from allocenv.agents.files.checkpoint import (
    CheckpointError,
    CheckpointHeader,
    Checkpoints,
    read_checkpoint,
    read_header,
    validate_header,
    validate_shapes,
    write_checkpoint,
)
from allocenv.core import Sizes
from allocenv.utils.migrations import NewerFormatError

FILES = ("arrays.safetensors", "resume.safetensors.zst", "state.json")
HEADER = CheckpointHeader("vm", "ppo", Sizes(5, 3, 2, 13, 10, 16, 11), step=7)

# Every type of value that a checkpoint can hold.
STATE = {
    "weights": {"net.0.bias": torch.arange(3.0), "step": torch.tensor(4.0)},
    "optimizer": {"state": {0: {"exp_avg": torch.ones(2, 2)}}, "betas": (0.9, 0.999), "none": None},
    "env": {"used": np.arange(6, dtype=np.int32).reshape(2, 3).T, "flags": np.array([True, False])},
    "rng": {"state": 2**127 + 1, "inf": float("inf"), "third": 1 / 3, "text": "ok", "on": True},
    "python": random.getstate(),
    "key": np.arange(4, dtype=np.uint32),
    "scalar": np.float64(0.1),
    "nothing": np.zeros((0, 3), np.float32),
}


def are_identical(first, second):
    """Return whether two nested states have the same types, dtypes, shapes and values."""
    if isinstance(first, np.ndarray | torch.Tensor):
        same_layout = type(first) is type(second) and first.dtype == second.dtype and first.shape == second.shape
        return same_layout and bool((first == second).all())
    if isinstance(first, dict):
        return first.keys() == second.keys() and all(are_identical(first[key], second[key]) for key in first)
    if isinstance(first, list | tuple):
        return (
            type(first) is type(second)
            and len(first) == len(second)
            and all(map(are_identical, first, second, strict=True))
        )
    return first == second


@pytest.fixture
def checkpoint(tmp_path):
    write_checkpoint(tmp_path / "checkpoint", HEADER, STATE)
    return tmp_path / "checkpoint"


def test_everything_reads_back_as_it_was(checkpoint):
    assert are_identical(read_checkpoint(checkpoint), STATE)
    assert read_header(checkpoint) == HEADER


def test_a_part_can_be_read_on_its_own(checkpoint):
    assert are_identical(read_checkpoint(checkpoint, "weights"), STATE["weights"])

    with pytest.raises(CheckpointError, match=r"a part `other`"):
        read_checkpoint(checkpoint, "other")


def test_an_unsupported_type_is_refused_and_leaves_no_files(tmp_path):
    with pytest.raises(TypeError, match=r"a/b to be numbers, text or arrays, got deque"):
        write_checkpoint(tmp_path / "checkpoint", HEADER, {"a": {"b": collections.deque()}})
    assert not (tmp_path / "checkpoint").exists()


@pytest.mark.parametrize("file", FILES)
def test_a_truncated_file_is_named(checkpoint, file):
    content = (checkpoint / file).read_bytes()
    (checkpoint / file).write_bytes(content[: len(content) // 2])

    with pytest.raises(CheckpointError, match=rf"{file}: .*truncated"):
        read_checkpoint(checkpoint)


@pytest.mark.parametrize("file", FILES)
def test_a_missing_file_is_named(checkpoint, file):
    (checkpoint / file).unlink()

    with pytest.raises(CheckpointError, match=rf"{file}: there is no such file"):
        read_checkpoint(checkpoint)


@pytest.mark.parametrize("file", FILES)
def test_a_flipped_bit_anywhere_is_found(checkpoint, file):
    content = (checkpoint / file).read_bytes()

    for position in np.random.default_rng(0).integers(len(content), size=50):
        damaged = bytearray(content)
        damaged[position] ^= 1 << int(position) % 8
        (checkpoint / file).write_bytes(damaged)

        with pytest.raises(CheckpointError):
            read_checkpoint(checkpoint)


def test_a_state_file_without_its_state_is_refused_in_one_line(checkpoint):
    (checkpoint / "state.json").write_text('{"format": 3}')

    with pytest.raises(CheckpointError, match=r"^[^\n]*state.json: state: found None, expected a value.$"):
        read_checkpoint(checkpoint)


def test_another_format_is_refused(checkpoint):
    state = json.loads((checkpoint / "state.json").read_text())
    (checkpoint / "state.json").write_text(json.dumps(state | {"format": 99}))

    with pytest.raises(
        NewerFormatError, match=r"state.json: a newer version of allocenv has written this in format 99"
    ):
        read_checkpoint(checkpoint)


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"problem": "storage"}, r"state.json: problem: found 'vm', expected 'storage'"),
        ({"agent": "two_stage"}, r"agent: found 'ppo', expected 'two_stage'"),
        ({"sizes": HEADER.sizes._replace(slots=9)}, r"sizes.slots: found 5, expected 9"),
    ],
)
def test_a_checkpoint_of_another_run_is_refused(checkpoint, change, message):
    with pytest.raises(CheckpointError, match=message):
        validate_header(checkpoint, read_header(checkpoint), HEADER._replace(**change))


def test_weights_of_another_shape_are_refused(checkpoint):
    with pytest.raises(CheckpointError, match=r"shape of weight b: found \(2,\), expected \(3,\)"):
        validate_shapes(checkpoint, {"b": torch.zeros(2)}, {"b": torch.zeros(3)})

    with pytest.raises(CheckpointError, match=r"shape of weight c: found None, expected \(1,\)"):
        validate_shapes(checkpoint, {}, {"c": torch.zeros(1)})


def save(checkpoints, step, best=False):
    return checkpoints.save(HEADER._replace(step=step), {"weights": {}}, best)


def test_last_best_and_the_latest_few_are_kept(tmp_path):
    checkpoints = Checkpoints(tmp_path, keep=2)
    for step, best in ((0, True), (10, True), (20, False), (30, False), (40, False)):
        save(checkpoints, step, best)

    names = sorted(folder.name for folder in tmp_path.iterdir() if folder.is_dir())
    assert names == ["step-0000000010", "step-0000000030", "step-0000000040"]
    assert checkpoints.find("last").name == "step-0000000040"
    assert checkpoints.find("best").name == "step-0000000010"
    assert checkpoints.find("step-0000000030") is not None
    assert checkpoints.find("step-0000000020") is None


def test_the_newest_intact_checkpoint_is_found_behind_damaged_and_removed_ones(tmp_path):
    checkpoints = Checkpoints(tmp_path, keep=4)
    for step in (10, 20, 30, 40):
        save(checkpoints, step, best=step == 20)
    shutil.rmtree(tmp_path / "step-0000000040")
    (tmp_path / "step-0000000030/state.json").write_text("{")

    folder, state, errors = checkpoints.load_newest()

    assert folder.name == "step-0000000020"
    assert state == {"weights": {}}
    assert ["step-0000000030" in str(error) for error in errors] == [True]

    save(checkpoints, 25)  # the run resumes from there, so the later checkpoints no longer count
    assert checkpoints.find("last").name == "step-0000000025"
    assert checkpoints.find("best").name == "step-0000000020"


def test_having_only_damaged_checkpoints_is_an_error_but_having_none_is_not(tmp_path):
    checkpoints = Checkpoints(tmp_path)
    assert checkpoints.load_newest() == (None, None, [])

    save(checkpoints, 1)
    (tmp_path / "step-0000000001/arrays.safetensors").unlink()

    with pytest.raises(CheckpointError, match=r"arrays.safetensors: there is no such file"):
        checkpoints.load_newest()


def test_there_is_no_best_checkpoint_without_an_evaluation(tmp_path):
    checkpoints = Checkpoints(tmp_path)
    assert checkpoints.find("last") is None

    save(checkpoints, 1)
    assert checkpoints.find("best") is None


def test_leftovers_of_a_killed_writer_are_removed(tmp_path):
    (tmp_path / ".step-0000000005.77").mkdir()

    save(Checkpoints(tmp_path), 6)

    assert [folder.name for folder in tmp_path.iterdir() if folder.is_dir()] == ["step-0000000006"]


def test_a_step_can_be_written_again(tmp_path):
    checkpoints = Checkpoints(tmp_path)
    save(checkpoints, 1)
    assert read_header(save(checkpoints, 1)).step == 1


def test_only_the_latest_checkpoints_hold_more_than_weights_and_that_is_compressed(tmp_path):
    checkpoints = Checkpoints(tmp_path, keep=2)
    state = {"weights": STATE["weights"], "simulator": np.zeros(10**6)}
    for step in (10, 20, 30):
        checkpoints.save(HEADER._replace(step=step), state, best=step == 10)

    resume_files = sorted(tmp_path.glob("*/resume.*"))
    assert [file.parent.name for file in resume_files] == ["step-0000000020", "step-0000000030"]
    assert resume_files[0].stat().st_size < state["simulator"].nbytes / 100
    assert are_identical(read_checkpoint(checkpoints.find("best"), "weights"), state["weights"])
    assert are_identical(checkpoints.load_newest().state, state)

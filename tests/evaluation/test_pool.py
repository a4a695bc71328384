"""Work in shards: everything is done once, whoever does it; what is kept is not done again."""

import json
import os
import signal
from concurrent.futures import Future

import pytest

from allocenv.evaluation.cache import ResultCache, run_resumable
from allocenv.evaluation.pool import ChunkResult, local_pool, run_tasks

TASKS = [f"{i}" for i in range(20)]


def squared(task):
    return int(task) ** 2


def collected(chunks):
    found = {}
    for results in chunks:
        assert not set(results) & set(found)
        found.update(results)
    return found


@pytest.fixture
def messages():
    return []


@pytest.fixture
def cache(tmp_path, messages):
    """A folder's shards under a key."""
    return lambda key="k": ResultCache(tmp_path / "shards", key, messages.append)


@pytest.mark.parametrize("processes", [1, 2])
def test_every_task_is_done_once(processes):
    with local_pool(squared, processes) as pool:
        assert collected(run_tasks(pool, TASKS)) == {task: squared(task) for task in TASKS}


def test_quick_tasks_go_out_together_and_the_last_ones_alone():
    sizes = []

    class Pool:
        n_workers = 1

        def submit(self, tasks):
            sizes.append(len(tasks))
            future = Future()
            future.set_result(ChunkResult(0.001 * len(tasks), [squared(task) for task in tasks]))
            return future

    collected(run_tasks(Pool(), [f"{i}" for i in range(400)]))
    # One task while their time is unknown; then a quarter of what is left: 399 // 4, 300 // 4 ...
    assert sizes[:4] == [1, 99, 75, 56]
    assert sizes[-3:] == [1, 1, 1]


def test_a_process_that_dies_is_told_in_a_line():
    with pytest.raises(ValueError, match="A process of this evaluation died"):  # noqa: SIM117
        with local_pool(lambda task: os.kill(os.getpid(), signal.SIGKILL), 2) as pool:
            list(run_tasks(pool, TASKS))


def test_what_the_work_raises_ends_it():
    with local_pool(lambda task: int("x"), 2) as pool, pytest.raises(ValueError, match="invalid literal"):
        list(run_tasks(pool, TASKS))


def test_what_is_kept_is_not_done_again(cache, messages):
    done = []

    def work(task):
        if task == "12" and not done.count("interrupted"):
            done.append("interrupted")
            raise KeyboardInterrupt
        done.append(task)
        return {"task": task, "bound": float("-inf")}

    with local_pool(work) as pool:
        with pytest.raises(KeyboardInterrupt):
            collected(run_resumable(pool, TASKS, cache()))
        before = set(cache().read())
        assert {"0", "1"} <= before < set(TASKS[:12])  # what was in the interrupted chunk is lost
        done.clear()
        done.append("interrupted")
        found = collected(run_resumable(pool, TASKS, cache()))
    assert found == {task: {"task": task, "bound": float("-inf")} for task in TASKS}
    assert set(done[1:]) == set(TASKS) - before
    assert messages == [f"Resuming from {cache().folder}. Tasks already finished: {len(before)} of 20."]


def test_shards_of_other_settings_are_left_alone(cache, messages):
    cache("one").write({"a": 1})
    assert cache("other").read() == {}
    cache("other").write({"a": 2})
    (cache("other").folder / ".half.json.17.abc").write_text("{")  # of a process killed while it wrote
    cache("other").remove()
    assert not cache("other").folder.exists()
    assert cache("one").read() == {"a": 1}
    cache("one").remove()
    assert not cache("one").folder.parent.exists()
    assert messages == []


@pytest.mark.parametrize(
    ("damage", "why"),
    [
        (lambda text: text[:-9], "Expecting"),
        (lambda text: "[]", "expected a shard of format"),
        (lambda text: text.replace('"a": 1', '"a": 7'), "checksum"),
        (lambda text: text.replace('"key": "k"', '"key": "x"'), "key: found 'x', expected 'k'"),
        (lambda text: text.replace("shard-1", "shard-0"), "expected a shard of format"),
    ],
)
def test_a_damaged_shard_is_told_and_its_work_done_again(cache, messages, damage, why):
    cache().write({"a": 1})
    (file,) = cache().folder.iterdir()
    file.write_text(damage(file.read_text()))
    assert cache().read() == {}
    (line,) = messages
    assert line.startswith(f"Ignoring {file} and repeating its work: ")
    assert why in line
    assert "\n" not in line
    cache().write({"a": 1})
    assert cache().read() == {"a": 1}


def test_a_file_that_was_never_finished_is_no_shard(cache):
    cache().write({"a": 1})
    (file,) = cache().folder.iterdir()
    assert [path.name for path in cache().folder.iterdir()] == [file.name]  # no temporary one beside it
    assert json.loads(file.read_text())["results"] == {"a": 1}

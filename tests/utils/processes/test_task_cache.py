"""A stopped run resumes from its cache, and repeats only what is missing or damaged."""

import json

import pytest

from allocenv.utils.processes.pool import local_pool
from allocenv.utils.processes.task_cache import ResultCache, run_resumable

TASKS = [str(number) for number in range(20)]


def collected(chunks):
    """Merge the results of all chunks, and assert that no task has two."""
    merged = {}
    for results in chunks:
        assert not set(results) & set(merged)
        merged.update(results)
    return merged


@pytest.fixture
def messages():
    return []


@pytest.fixture
def cache(tmp_path, messages):
    """A function that opens the cache of a key. All keys share one folder."""
    return lambda key="k": ResultCache(tmp_path / "shards", key, messages.append)


def result_of(task):
    return {"task": task, "bound": float("-inf")}


def test_cached_tasks_are_not_repeated(cache, messages):
    def interrupted_work(task):
        if task == "12":
            raise KeyboardInterrupt
        return result_of(task)

    with local_pool(interrupted_work) as pool, pytest.raises(KeyboardInterrupt):
        collected(run_resumable(pool, TASKS, cache()))
    cached_tasks = set(cache().read())
    assert {"0", "1"} <= cached_tasks < set(TASKS[:12])  # the interrupted chunk is lost

    resumed_tasks = []

    def resumed_work(task):
        resumed_tasks.append(task)
        return result_of(task)

    with local_pool(resumed_work) as pool:
        results = collected(run_resumable(pool, TASKS, cache()))

    assert results == {task: result_of(task) for task in TASKS}
    assert set(resumed_tasks) == set(TASKS) - cached_tasks
    assert messages == [f"Resuming from {cache().folder}. Tasks already finished: {len(cached_tasks)} of 20."]


def test_shards_of_other_settings_are_left_alone(cache, messages):
    cache("one").write({"a": 1})

    assert cache("other").read() == {}

    cache("other").write({"a": 2})
    (cache("other").folder / ".4711.0badcafe.partial").write_text("{")  # of a process killed while it wrote
    cache("other").remove()
    assert not cache("other").folder.exists()
    assert cache("one").read() == {"a": 1}

    cache("one").remove()
    assert not cache("one").folder.parent.exists()
    assert messages == []


@pytest.mark.parametrize(
    ("damage", "reason"),
    [
        (lambda text: text[:-9], "Expecting"),
        (lambda text: "[]", "expected a shard of format"),
        (lambda text: text.replace('"a": 1', '"a": 7'), "checksum"),
        (lambda text: text.replace('"key": "k"', '"key": "x"'), "key: found 'x', expected 'k'"),
        (lambda text: text.replace("shard-1", "shard-0"), "expected a shard of format"),
    ],
)
def test_a_damaged_shard_is_reported_and_its_work_repeated(cache, messages, damage, reason):
    cache().write({"a": 1})
    (file,) = cache().folder.iterdir()
    file.write_text(damage(file.read_text()))

    assert cache().read() == {}

    (line,) = messages
    assert line.startswith(f"Ignoring {file} and repeating its work: ")
    assert reason in line
    assert "\n" not in line

    cache().write({"a": 1})
    assert cache().read() == {"a": 1}


def test_a_shard_is_one_json_file(cache):
    cache().write({"a": 1})

    (file,) = cache().folder.iterdir()
    assert json.loads(file.read_text())["results"] == {"a": 1}

"""A stopped run resumes from its cache, and repeats only what is missing or damaged."""

import json

import pytest

from allocenv.utils.pool import local_pool
from allocenv.utils.task_cache import ResultCache, run_resumable

TASKS = [f"{i}" for i in range(20)]


def squared(task):
    return int(task) ** 2


def collected(chunks):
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
    """A folder's shards under a key."""
    return lambda key="k": ResultCache(tmp_path / "shards", key, messages.append)


def test_cached_tasks_are_not_repeated(cache, messages):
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
        merged = collected(run_resumable(pool, TASKS, cache()))
    assert merged == {task: {"task": task, "bound": float("-inf")} for task in TASKS}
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
def test_a_damaged_shard_is_reported_and_its_work_repeated(cache, messages, damage, why):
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

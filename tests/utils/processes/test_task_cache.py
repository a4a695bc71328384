"""A cache returns only what it has stored itself, intact."""

import json
import math

import pytest

from allocenv.utils.processes.task_cache import ResultCache


@pytest.fixture
def cache(tmp_path):
    """A function that opens the cache of a key. All keys share one folder."""
    return lambda key="k": ResultCache(tmp_path / "shards", key)


def test_shards_of_other_settings_are_left_alone(cache):
    cache("one").write({"a": 1})

    assert cache("other").read() == {}

    cache("other").write({"a": 2})
    (cache("other").folder / ".4711.0badcafe.partial").write_text("{")  # of a process killed while it wrote
    cache("other").remove()
    assert not cache("other").folder.exists()
    assert cache("one").read() == {"a": 1}

    cache("one").remove()
    assert not cache("one").folder.parent.exists()


@pytest.mark.parametrize(
    "damage",
    [
        lambda text: text[:-9],
        lambda text: "[]",
        lambda text: text.replace('"a": 1', '"a": 7'),
        lambda text: text.replace('"key": "k"', '"key": "x"'),
        lambda text: text.replace("shard-1", "shard-0"),
    ],
)
def test_a_damaged_shard_is_skipped_and_can_be_written_again(cache, damage):
    cache().write({"a": 1})
    (file,) = cache().folder.iterdir()
    file.write_text(damage(file.read_text()))

    assert cache().read() == {}

    cache().write({"a": 1})
    assert cache().read() == {"a": 1}


def test_numbers_that_json_lacks_come_back(cache):
    cache().write({"a": [-math.inf, math.nan]})

    assert repr(cache().read()) == "{'a': [-inf, nan]}"


def test_a_shard_is_one_json_file(cache):
    cache().write({"a": 1})

    (file,) = cache().folder.iterdir()
    assert json.loads(file.read_text())["results"] == {"a": 1}

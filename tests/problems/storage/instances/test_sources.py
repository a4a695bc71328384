"""Traces and devices are found by name or in files."""

import re

import pytest

from allocenv.problems.storage.instances.sources import REAL_TRACES, find_trace, known_traces
from allocenv.problems.storage.readers.write import write_trace
from allocenv.problems.storage.simulator.devices import DEVICES, Device, read_device, write_device
from allocenv.utils.errors import InputError
from tests.support.storage_files import example_trace


@pytest.mark.data
@pytest.mark.parametrize("name", REAL_TRACES)
def test_real_traces_are_found_and_cached(name):
    assert find_trace(name) is find_trace(name)
    assert len(find_trace(name)) > 6000


def test_synthetic_traces_are_cached():
    assert find_trace("like_usr_0") is find_trace("like_usr_0")


def test_synthetic_traces_depend_on_the_seed():
    pages = find_trace("like_usr_0").requests.first_page
    other_pages = find_trace("like_usr_0", seed=1).requests.first_page

    assert (pages[:50] != other_pages[:50]).any()


def test_a_trace_from_a_file_is_named_after_it(tmp_path):
    path = tmp_path / "mine.csv.gz"
    write_trace(example_trace(12), path, "msr")

    trace = find_trace(str(path))

    assert trace.name == "mine"
    assert len(trace) == 12


def test_the_known_traces_include_real_and_synthetic_ones():
    assert {"like_hm_1", "like_cloudphysics_median", "OLTP"} <= set(known_traces())


def test_the_error_for_an_unknown_name_lists_the_known_traces():
    with pytest.raises(ValueError, match=r"none: there is no such file.*cloudphysics, w106"):
        find_trace("none")


@pytest.mark.parametrize("name", DEVICES)
def test_a_built_in_device_survives_a_round_trip(name, tmp_path):
    write_device(DEVICES[name], tmp_path / "device.json")

    assert read_device(tmp_path / "device.json") == DEVICES[name]


def test_a_device_with_infinite_defaults_survives_a_round_trip(tmp_path):
    device = Device("mine", read_us=1, write_us=2, read_page_us=3, write_page_us=4, read_sigma=0.5)

    write_device(device, tmp_path / "device.json")

    assert read_device(tmp_path / "device.json") == device


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("[]", "content: found []"),
        ("{", "expected a device in JSON format"),
        ('{"speed": 3}', "speed: found 3, expected fields among name"),
        ('{"name": 3}', "name: found 3, expected a name"),
        ('{"name": "d", "read_us": "fast"}', "read_us: found 'fast', expected a number"),
        ('{"name": "d"}', "missing"),
        ('{"name":"d","read_us":-1,"write_us":1,"read_page_us":1,"write_page_us":1}', "expected read_us > 0, got -1"),
    ],
)
def test_an_invalid_device_file_is_refused_with_the_reason(text, message, tmp_path):
    (tmp_path / "device.json").write_text(text)

    with pytest.raises(InputError, match=re.escape(message)):
        read_device(tmp_path / "device.json")

"""Files whose clocks follow each other are one trace."""

import gzip
from pathlib import Path

import numpy as np
import pytest

import allocenv
from allocenv.problems.storage.instances.sources import TraceOptions, reading_notes
from allocenv.problems.storage.own_data import split
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.readers.pieces import separate_systems_note
from allocenv.problems.storage.readers.registry import ONLY_READS
from allocenv.problems.storage.report import REPORT
from allocenv.utils.hashing import fingerprint
from allocenv.utils.notes import Weight
from tests.support.notes import weights, words
from tests.support.own_inputs import write

DATE = 128 * 10**15  # in units of 100 ns, which overflows 64 bits in nanoseconds
INTERVAL = 50_000


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def requests(n_requests=600, start=DATE, seed=0):
    """Return the lines of a trace of two disks, of which the second comes first in the later lines."""
    pages = np.random.default_rng(seed).integers(300, size=n_requests)
    return [
        f"{start + INTERVAL * index},host,{index // 200 % 2},Read,{4096 * page},4096,0"
        for index, page in enumerate(pages)
    ]


def write_pieces(lines, names=("c", "a", "b")):
    for name, piece in zip(names, np.array_split(lines, len(names)), strict=True):
        write(f"hours/{name}.csv", piece)


def contents(source, **params):
    return [fingerprint(trace.requests) for trace in Storage(source=source, **params).windows.traces]


def notes(source):
    devices, *others = REPORT.notes(Storage(source=source), [])
    assert "(H) can hold" in devices.text
    return others


@pytest.mark.parametrize("max_requests", [None, 100, 200, 450])
def test_pieces_are_joined_in_the_order_of_their_clocks(max_requests):
    write_pieces(requests())
    write("whole.csv", requests())

    expected = contents("whole.csv", max_requests=max_requests)

    assert contents("hours", max_requests=max_requests) == expected
    assert contents("hours/a.csv,hours/b.csv,hours/c.csv", max_requests=max_requests) == expected


def test_evaluate_and_train_say_that_pieces_are_joined():
    write_pieces(requests())
    joining = "The 3 files from c.csv to b.csv are joined into one trace, since their clocks follow each other."

    division = split(Storage(source="hours"))

    assert words(notes("hours")) == division.note == joining
    assert division.held_out == "requests 301 to 600 of hours"


def test_plan_reads_a_folder_of_pieces_and_refuses_one_of_several_traces():
    write_pieces(requests())
    result = TraceOptions().read("hours")

    assert (result.trace.name, len(result.trace)) == ("hours", 600)
    assert "joined" in reading_notes(result)[1].text

    write("hours/other.csv", requests(seed=1))
    with pytest.raises(allocenv.UserError, match=r"several traces\. Name one file"):
        allocenv.plan("storage", "hours")


@pytest.mark.parametrize(
    "starts", [(0, 0), (DATE, DATE + 2_000 * INTERVAL)], ids=["clocks that start anew", "a long pause"]
)
def test_files_count_as_separate_systems_where_their_clocks_cannot_tell(starts):
    for seed, start in enumerate(starts):
        write(f"hours/{seed}.csv", requests(start=start, seed=seed))

    assert len(contents("hours")) == 2
    assert notes("hours") == [separate_systems_note(2, are_simultaneous=False)]


def test_files_without_a_clock_count_as_separate_systems():
    Path("hours").mkdir()
    for seed in range(2):
        np.random.default_rng(seed).integers(300, size=200, dtype="<u4").tofile(f"hours/{seed}.u32le")

    assert notes("hours") == [separate_systems_note(2, are_simultaneous=False), ONLY_READS]

    Path("hours/copy.u32le.gz").write_bytes(gzip.compress(Path("hours/0.u32le").read_bytes()))
    with pytest.raises(allocenv.UserError, match="would count twice"):
        contents("hours")


def test_simultaneous_recordings_need_no_caution():
    for seed in range(2):
        write(f"disks/{seed}.csv", requests(start=DATE + seed, seed=seed))

    assert len(contents("disks")) == 2
    assert weights(notes("disks")) == [Weight.SETTING]


def test_files_that_overlap_only_beyond_the_limit_are_not_joined():
    write("disks/0.csv", requests())
    write("disks/1.csv", requests(start=DATE + 150 * INTERVAL, seed=1))

    assert len(contents("disks", max_requests=100)) == 2


def test_the_whole_trace_beside_its_pieces_is_refused():
    write_pieces(requests())
    write("hours/whole.csv", requests())

    with pytest.raises(allocenv.UserError, match=r"whole\.csv: its data is also in .*c\.csv"):
        contents("hours")


@pytest.mark.parametrize("n_repeated", [0, 3])
def test_pieces_that_overlap_a_little_give_the_whole_trace(n_repeated):
    lines = requests()
    write("whole.csv", lines)
    write("hours/1.csv", [*lines[:298], lines[299], lines[301]] if not n_repeated else lines[: 300 + n_repeated])
    write("hours/2.csv", [lines[298], lines[300], *lines[302:]] if not n_repeated else lines[300:])

    assert contents("hours") == contents("whole.csv")
    assert weights(notes("hours")) == 2 * [Weight.SETTING]


def test_files_that_overlap_too_much_for_pieces_and_too_little_for_two_disks_get_a_caution():
    write("hours/1.csv", requests())
    write("hours/2.csv", requests(start=DATE + 400 * INTERVAL, seed=1))

    assert notes("hours") == [separate_systems_note(2, are_simultaneous=False)]

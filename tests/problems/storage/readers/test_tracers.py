"""Traces that are easy to misread: another unit of time, a row for each event, discards, the kernel's format."""

import pytest

from allocenv import UserError
from allocenv.problems.storage.readers.registry import read_requests
from allocenv.tools.storage.trace_statistics import statistics
from tests.support.notes import words
from tests.support.paths import DATA

CASES = DATA / "cases" / "storage"
PERF_COLUMNS = "-,-,-,time:s,-,volume,op,size,-,offset:512,-,-,-"


def requests_and_seconds(result):
    return len(result.trace), round(statistics(result.trace)["seconds"], 2)


def changed(folder, name, old, new):
    file = folder / name
    file.write_text((CASES / name).read_text().replace(old, new))
    return file


def test_fractions_of_a_nanosecond_are_refused_with_the_columns_that_fit():
    columns = "time:ms,volume,offset:512,size:512,op:1=read:0=write"
    with pytest.raises(UserError, match=f"--columns {columns} "):
        read_requests(CASES / "five_columns_ms.trace", "mqsim")

    result = read_requests(CASES / "five_columns_ms.trace", columns=columns)
    assert requests_and_seconds(result) == (200, 9.95)
    assert result.notes == ()


@pytest.mark.parametrize(("unit", "warns"), [("ns", True), ("ms", False), ("s", True)])
def test_an_implausible_rate_gives_a_warning(tmp_path, unit, warns):
    file = tmp_path / "trace.txt"
    file.write_text("".join(f"{50 * index} R {4096 * index} 4096\n" for index in range(200)))

    assert ("unusual for a device" in words(read_requests(file, columns=f"time:{unit},op,offset,size").notes)) == warns


@pytest.mark.parametrize("event_column", ["-", "only:D", "only:C"])
def test_a_request_that_is_issued_and_completed_counts_once(event_column):
    result = read_requests(CASES / "issued_and_completed.txt", columns=f"time:s,{event_column},op,offset,size")

    assert requests_and_seconds(result) == (200, 9.95)
    assert ("only:D" in words(result.notes)) == (event_column == "-")


def test_events_with_unknown_names_give_a_warning(tmp_path):
    file = changed(tmp_path, "issued_and_completed.txt", " C ", " X ")

    assert "--columns time:s,only:D,op,offset,size" in words(
        read_requests(file, columns="time:s,-,op,offset,size").notes
    )


def test_completions_with_other_fields_than_their_requests_are_skipped(tmp_path):
    completion = "swapper 0 [001] {} block:block_rq_complete: 259,0 R () 8 + 8 [0]\n"
    lines = (CASES / "perf_block_rq_issue.txt").read_text().splitlines(keepends=True)
    file = tmp_path / "perf.txt"
    file.write_text("".join(line + 2 * completion.format(line.split()[3]) for line in lines))

    assert requests_and_seconds(read_requests(file, columns=PERF_COLUMNS)) == (200, 10.21)


@pytest.mark.parametrize("word", ["discard", "TRIM", "flush", "write_zeroes"])
def test_other_operations_are_skipped(tmp_path, word):
    result = read_requests(changed(tmp_path, "discards.txt", "discard", word), columns="time:s,op,offset,size")

    assert requests_and_seconds(result) == (200, 9.95)
    assert result.n_non_requests == 4


def test_the_output_of_perf_is_read():
    result = read_requests(CASES / "perf_block_rq_issue.txt", columns=PERF_COLUMNS)

    assert requests_and_seconds(result) == (200, 10.21)
    assert statistics(result.trace)["write_fraction"] == 0.25
    assert result.notes == ()

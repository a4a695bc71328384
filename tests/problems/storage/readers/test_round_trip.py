"""A trace that is written and read again is unchanged, in every format and with every compression."""

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from allocenv.problems.storage.readers import blktrace, files, read_requests, read_trace
from allocenv.problems.storage.readers.write import WRITERS, write_trace
from tests.support.storage_files import (
    COMPRESSION_SUFFIXES,
    columns_kept,
    columns_of,
    example_trace,
    file_name,
    trace_of_rows,
    trace_rows,
)

every_format = pytest.mark.parametrize("format", WRITERS)


@every_format
@settings(max_examples=15, suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow])
@given(rows=trace_rows, suffix=st.sampled_from(COMPRESSION_SUFFIXES))
def test_a_random_trace_survives_a_round_trip(format, rows, suffix, tmp_path):
    trace = trace_of_rows(rows)
    path = tmp_path / file_name(format, suffix)

    write_trace(trace, path, format)

    assert columns_of(read_trace(path, format)) == columns_kept(trace, format)


@every_format
@pytest.mark.parametrize("suffix", COMPRESSION_SUFFIXES)
def test_the_format_is_detected(format, suffix, tmp_path):
    trace = example_trace()
    path = tmp_path / file_name(format, suffix)
    write_trace(trace, path, format)

    result = read_requests(path)

    assert result.format == format
    assert result.n_skipped == 0
    assert columns_of(result.trace) == columns_kept(trace, format)


@every_format
def test_reading_stops_after_max_requests(format, tmp_path):
    path = tmp_path / file_name(format)
    write_trace(example_trace(), path, format)

    assert len(read_trace(path, max_requests=17)) == 17


def test_a_trace_survives_a_round_trip_through_zstd(tmp_path):
    trace = example_trace()
    path = tmp_path / "trace.csv.zst"

    write_trace(trace, path, "table")

    assert columns_of(read_trace(path)) == columns_kept(trace, "table")


@pytest.mark.parametrize("format", ["fio_iolog2", "table"])
def test_a_trace_without_a_clock_does_not_gain_one(format, tmp_path):
    trace = trace_of_rows([(0, 5, 2, False), (0, 9, 1, False)], timed=False)
    path = tmp_path / file_name(format)

    losses = write_trace(trace, path, format)

    assert losses == ()
    assert not read_trace(path).timed


@pytest.mark.parametrize(("format", "losses"), [("oracle_general", ("times below 1 s", "writes")), ("table", ())])
def test_writing_returns_the_details_that_the_format_loses(format, losses, tmp_path):
    trace = trace_of_rows([(0, 5, 2, True), (7, 9, 1, False)])

    assert write_trace(trace, tmp_path / "trace", format) == losses


@pytest.mark.parametrize("format", ["msr", "blkparse", "blktrace", "fio_iolog2"])
def test_lines_and_records_may_span_two_blocks(format, tmp_path, monkeypatch):
    read_blocks = files.read_blocks
    for module in (files, blktrace):
        monkeypatch.setattr(module, "read_blocks", lambda path, size=100: read_blocks(path, size))

    trace = example_trace()
    write_trace(trace, tmp_path / "trace", format)

    assert columns_of(read_trace(tmp_path / "trace")) == columns_kept(trace, format)


@pytest.mark.parametrize(("format", "message"), [("nope", "expected one of"), ("blktrace", "multiple of 512")])
def test_an_unknown_or_unsuitable_format_is_refused(format, message, tmp_path):
    trace = trace_of_rows([(0, 5, 2, True)], page_bytes=1000)

    with pytest.raises(ValueError, match=message):
        write_trace(trace, tmp_path / "trace", format)

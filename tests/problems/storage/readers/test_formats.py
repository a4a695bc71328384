"""The output of tracing tools is read as the tools' documentation describes it."""

import struct

import numpy as np
import pytest

from allocenv.problems.storage.instances.sources import TraceOptions, find_trace, reading_notes
from allocenv.problems.storage.readers import detect_format, read_requests, read_trace
from allocenv.tools.storage.trace_statistics import statistics
from tests.support.notes import words

# From blktrace_api.h
BLKTRACE_MAGIC = 0x65617407
QUEUE_READ = 0x10001
QUEUE_WRITE = 0x20001
ISSUE_READ = 0x10007
MESSAGE = 0x4000002

# Every sample holds a read of 8 KiB at byte 4096 and, 1 s later, a write of 4 KiB at byte 12288.
SAMPLES = {
    "msr": "128166372003061629,hm,1,Read,4096,8192,151\n128166372013061629,hm,1,Write,12288,4096,99\n",
    "spc": "0,8,8192,r,0.5\n0,24,4096,W,1.500000\n",
    "blkparse": (
        "  8,0    3        1     1.000000000   697  Q   R 8 + 16 [kjournald]\n"
        "  8,0    3        2     1.000000001   697  G   R 8 + 16 [kjournald]\n"
        "  8,0    3        3     1.100000000   697  Q FWS [jbd2/sda1-8]\n"
        "  8,0    3        3     1.100000000   697  Q  DS 8 + 8 [fstrim]\n"
        "  8,0    3        4     2.000000000   697  Q  WS 24 + 8 [a b]\n"
        "  8,0    3        5     2.000000000     0  C  WS 24 + 8 [0]\n"
        "CPU0 (8,0):\n Reads Queued:           1,        8KiB\t Writes Queued:           1,        4KiB\n"
    ),
    "fio_iolog2": (
        "fio version 2 iolog\n/dev/a add\n/dev/a open\n/dev/a read 4096 8192\n/dev/a wait 1000000 0\n"
        "/dev/a datasync 0 0\n/dev/a write 12288 4096\n/dev/a close\n"
    ),
    "fio_iolog3": (
        "fio version 3 iolog\n0 /dev/a add\n1 /dev/a open\n5 /dev/a read 4096 8192\n"
        "1000005 /dev/a write 12288 4096\n1000006 /dev/a close\n"
    ),
    "table": "ts_us,op,device,offset_sector,size_bytes\n5,R,1,8,8192\n1000005,W,1,24,4096\n",
}


def blktrace_record(time_ns, sector, n_bytes, action, payload=b""):
    """Return a big-endian record."""
    header = struct.pack(">IIQQIIIIIHH", BLKTRACE_MAGIC, 1, time_ns, sector, n_bytes, action, 0, 8, 0, 0, len(payload))
    return header + payload


def blkparse_line(action, flags, second, n_sectors=8, device="8,16", end="[postgres]"):
    """Return an event. Its action is Q (queued), A (remapped), D (issued to the device) or C (completed)."""
    return f"  {device}   1  7  {second}.000000000  4001  {action}  {flags} 8 + {n_sectors} {end}\n"


@pytest.mark.parametrize("format", SAMPLES)
def test_a_sample_of_each_format_is_detected_and_read(format, write_file):
    result = read_requests(write_file(SAMPLES[format]))

    requests = result.trace.requests
    assert result.format == format
    assert requests.time.tolist() == [0, 10**9]
    assert requests.n_pages.tolist() == [2, 1]
    assert requests.first_page.tolist() == [0, 2]
    assert requests.address.tolist() == [1, 2, 3]
    assert requests.is_write.tolist() == [False, True]


def test_an_unknown_format_is_refused(write_file):
    path = write_file("once upon a time\n")

    with pytest.raises(ValueError, match="content: found"):
        detect_format(str(path))


def test_windows_line_endings_are_accepted(tmp_path):
    path = tmp_path / "trace"
    path.write_text(SAMPLES["msr"], newline="\r\n")

    assert len(read_trace(path)) == 2


def test_blank_lines_are_not_counted_as_skipped(write_file):
    path = write_file("fio version 2 iolog\n/dev/a add\n\n/dev/a read 0 4096\n\n/dev/a write 0 4096\n\n")

    result = read_requests(path)

    assert len(result.trace) == 2
    assert result.n_non_requests == 1


def test_pages_of_different_volumes_are_never_adjacent(write_file):
    path = write_file("0,hm,0,Read,0,4096,1\n1,hm,1,Read,4096,4096,1\n1,src,0,Read,4096,4096,1\n2,hm,0,Read,0,4096,1\n")

    requests = read_trace(path).requests

    assert requests.first_page.tolist() == [0, 1, 2, 0]
    assert (np.diff(requests.address) > 1).all()


def test_requests_can_be_sorted_by_time(write_file):
    path = write_file("300,hm,0,Read,0,4096,1\n100,hm,0,Read,4096,4096,1\n200,hm,0,Write,0,4096,1\n")

    requests = read_trace(path, sort=True).requests

    assert requests.time.tolist() == [0, 10_000, 20_000]
    assert requests.first_page.tolist() == [1, 0, 0]


# blktrace and blkparse


def test_a_big_endian_blktrace_with_payloads_is_read(tmp_path):
    path = tmp_path / "trace"
    path.write_bytes(
        blktrace_record(7, 0, 0, MESSAGE, payload=b"hello")
        + blktrace_record(2000, 24, 4096, QUEUE_WRITE)
        + blktrace_record(1000, 8, 8192, QUEUE_READ, payload=b"xy")
        + blktrace_record(1500, 8, 8192, ISSUE_READ)
    )

    result = read_requests(path)

    assert result.trace.requests.time.tolist() == [0, 1000]
    assert result.trace.requests.is_write.tolist() == [False, True]
    assert result.n_non_requests == 2


def test_an_empty_flush_is_not_a_request(write_file):
    flush = blkparse_line("Q", "FWFS", 2, n_sectors=0)

    result = read_requests(write_file(blkparse_line("Q", "R", 1) + flush + blkparse_line("Q", "W", 3)))

    assert len(result.trace) == 2
    assert result.n_non_requests == 1
    assert result.notes == ()


def test_issue_events_are_used_if_there_are_no_queue_events(write_file):
    path = write_file(blkparse_line("D", "R", 1) + blkparse_line("C", "R", 2) + blkparse_line("D", "WS", 3))

    result = read_requests(path)

    assert len(result.trace) == 2
    assert "issued to the device" in words(result.notes)


def test_completions_are_used_if_there_is_nothing_else(write_file):
    completed_flush = "  8,16   0   9   2.000000000   0  C  WS 0 [0]\n"

    result = read_requests(write_file(blkparse_line("C", "R", 1) + completed_flush + blkparse_line("C", "WS", 3)))

    assert result.trace.requests.is_write.tolist() == [False, True]
    assert "only completed requests" in words(result.notes)


@pytest.mark.parametrize(("actions", "note"), [([ISSUE_READ, ISSUE_READ + 1], "(D)"), ([ISSUE_READ + 1], "(C)")])
def test_a_binary_trace_falls_back_to_later_events_too(actions, note, tmp_path):
    path = tmp_path / "trace"
    path.write_bytes(b"".join(blktrace_record(time, 8, 8192, action) for time in (1, 2) for action in actions))

    result = read_requests(path)

    assert len(result.trace) == 2
    assert note in words(result.notes)


# A read that the device 253,0 passes on to a disk, and a write straight to that disk
STACKED_DEVICE_EVENTS = blkparse_line("Q", "R", 1, device="253,0")
DISK_EVENTS = blkparse_line("A", "R", 1, end="<- (253,0) 0") + blkparse_line("Q", "R", 1) + blkparse_line("Q", "W", 2)


def test_a_request_that_a_stacked_device_passes_on_is_read_once(write_file):
    result = read_requests(write_file(STACKED_DEVICE_EVENTS + DISK_EVENTS))

    assert result.trace.requests.is_write.tolist() == [False, True]
    assert "read once" in words(result.notes)


def test_a_remapped_request_is_kept_if_only_the_disk_was_traced(write_file):
    assert len(read_requests(write_file(DISK_EVENTS)).trace) == 2


def test_the_report_explains_that_later_events_of_a_request_are_skipped(write_file):
    path = write_file(blkparse_line("Q", "R", 1) + blkparse_line("D", "R", 2) + blkparse_line("C", "R", 3))

    notes = reading_notes(TraceOptions().read(str(path)))

    assert "Skipped 2 other lines or records: later steps of the same requests" in notes[-1].text


# The statistics of the real traces, in the order of `statistics`. None stands for a figure that is not known.
PUBLISHED_STATISTICS = {
    "cloudphysics": (113_872, 7200, 0.587, 40.1, 1_141_869, 269_210, 4.24, 0.267),
    "financial1": (10_000, 260, 0.592, 9.0, 22_511, 7_322, 3.07, 0.041),
    "tpcc": (6_999, 0.14, 0.374, 11.8, 20_669, 20_470, 1.01, 0.001),
    "wsrch": (24_783, 60, 0.0, 15.1, 93_312, 93_029, 1.00, 0.058),
    "OLTP": (914_145, None, 0.0, 4.0, 914_145, 186_880, 4.89, 0.149),
    "P2": (666_176, None, 0.0, 13.4, 2_231_617, 120_308, 18.55, 0.134),
    "P3": (238_578, None, 0.0, 10.3, 611_918, 102_348, 5.98, 0.147),
    "w106": (5_292_456, None, 0.0, 4.0, 5_292_456, 275_171, 19.2, None),
}


@pytest.mark.data
@pytest.mark.parametrize("name", PUBLISHED_STATISTICS)
def test_real_traces_have_their_published_statistics(name):
    measured = statistics(find_trace(name))

    for (key, value), expected in zip(measured.items(), PUBLISHED_STATISTICS[name], strict=True):
        if expected is None:
            continue

        if isinstance(expected, int) and key != "seconds":
            assert value == expected, key
        else:
            rounding_error = 0.051 if expected > 1 else 0.0051
            assert value == pytest.approx(expected, abs=rounding_error, rel=0.002), key

"""A damaged file gives an error that names the line or record. With `skip_bad`, that part is skipped and counted."""

import re
from contextlib import suppress

import numpy as np
import pytest

from allocenv.problems.storage.readers import read_requests, read_trace
from allocenv.problems.storage.readers.files import BLOCK_BYTES
from allocenv.problems.storage.readers.write import WRITERS, write_trace
from allocenv.utils.errors import InputError
from tests.support.storage_files import example_trace, file_name

BLKTRACE_RECORD_BYTES = 48
MSR_TICKS_PER_YEAR = 365 * 86_400 * 10**7

GOOD_LINE = "100,hm,0,Read,0,4096,1"
BAD_LINES = {
    "200,hm,0,Read": "line 2, Offset: found '', expected 7 fields",
    "200,hm,0,Fetch,0,4096,1": "line 2, Type: found 'Fetch', expected R, Read, W or Write",
    "200,hm,0,Read,0,-4096,1": "line 2, Size: found -4096, expected at least 1",
    "200,hm,0,Read,0,0,1": "line 2, Size: found 0, expected at least 1",
    "200,hm,0,Read,-5,4096,1": "line 2, Offset: found -5, expected 0",
    "200,hm,0,Read,9223372036854775808,4096,1": "line 2, Offset: found '9223372036854775808', expected a number below",
    "200,hm,0,Read,9223372036854775807,4096,1": "line 2, Offset: found 9223372036854775807, expected at most",
    "200,hm,0,Read,0x1g,4096,1": "line 2, Offset: found '0x1g', expected a number",
    "99,hm,0,Read,0,4096,1": "line 2, Timestamp: found 99, expected at least 100",
    "9000000000000000000,hm,0,Read,0,4096,1": "line 2, Timestamp: found 9000000000000000000, expected 0 to ",
    "200,hm,0,Read,0,4096,1,200,hm,0": "line 2, end: found '200,hm,0', expected 7 fields",
    "200,hm,0,Read,0,99999999999,1": "line 2, Size: found 99999999999, expected at most",
}


def msr_reads(timestamps):
    return "".join(f"{timestamp},hm,0,Read,0,4096,1\n" for timestamp in timestamps)


def assert_one_bad_entry(path, message, n_good_requests):
    """Assert that the file is refused with the message, and that `skip_bad` skips only one line or record."""
    with pytest.raises(InputError, match=message):
        read_trace(path)

    result = read_requests(path, skip_bad=True)
    assert len(result.trace) == n_good_requests
    assert result.n_skipped == 1


def damage(content, rng):
    """Return the content with one random kind of damage."""
    kind = rng.choice(["truncate", "change bytes", "swap lines", "delete a part", "repeat a part"])
    start, end = sorted(rng.integers(0, len(content), 2).tolist())

    if kind == "change bytes":
        changed = bytearray(content)
        for position in rng.integers(0, len(content), rng.integers(1, 6)):
            changed[position] = rng.integers(256)
        return bytes(changed)

    if kind == "swap lines":
        lines = content.splitlines(keepends=True)
        first, second = rng.integers(0, len(lines), 2)
        lines[first], lines[second] = lines[second], lines[first]
        return b"".join(lines)

    if kind == "truncate":
        return content[:start]
    if kind == "delete a part":
        return content[:start] + content[end:]
    return content[:end] + content[start:]


@pytest.mark.parametrize(("line", "message"), BAD_LINES.items())
def test_a_bad_line_is_reported_with_its_number_and_field(line, message, write_file):
    path = write_file(f"{GOOD_LINE}\n{line}\n300,hm,0,Write,0,4096,1\n")

    assert_one_bad_entry(path, re.escape(message), n_good_requests=2)
    assert message in read_requests(path, skip_bad=True).first_error


@pytest.mark.parametrize("n_good_lines", [3, BLOCK_BYTES // len(GOOD_LINE)], ids=["first block", "later block"])
def test_an_overlong_line_is_reported_with_its_number(n_good_lines, write_file):
    path = write_file(f"{GOOD_LINE}\n" * n_good_lines + "x" * BLOCK_BYTES + f"\n{GOOD_LINE}\n")

    with pytest.raises(InputError, match=rf"line {n_good_lines + 1}: found .*xxx.*, expected under \d+ bytes"):
        read_trace(path)


@pytest.mark.parametrize(("text", "format"), [("", "spc"), ("\n", "msr"), ("# nothing\n", "msr")])
def test_a_file_without_requests_is_refused(text, format, write_file):
    path = write_file(text)

    with pytest.raises(InputError, match=re.escape(path.name)):
        read_trace(path)
    with pytest.raises(InputError, match="at least one read or write"):
        read_trace(path, format)


@pytest.mark.parametrize(
    ("format", "record_bytes"),
    [("oracle_general", 24), ("vscsi1", 32), ("vscsi2", 40), ("blktrace", BLKTRACE_RECORD_BYTES)],
)
def test_a_truncated_record_is_reported(format, record_bytes, tmp_path):
    path = tmp_path / file_name(format)
    write_trace(example_trace(10), path, format)
    path.write_bytes(path.read_bytes()[:-5])

    message = f"record 10: found '{record_bytes - 5} bytes', expected a whole record of {record_bytes}"
    assert_one_bad_entry(path, message, n_good_requests=9)


def test_the_records_after_inserted_bytes_are_found_again(tmp_path):
    path = tmp_path / "trace"
    write_trace(example_trace(10), path, "blktrace")

    content = path.read_bytes()
    position = 3 * BLKTRACE_RECORD_BYTES
    path.write_bytes(content[:position] + b"junk!" + content[position:])

    assert_one_bad_entry(path, "record 4, magic", n_good_requests=10)


def test_one_late_timestamp_is_skipped_rather_than_all_that_follow_it(write_file):
    path = write_file(msr_reads([1, 2, 9, 3, 4, 5, 6]))

    assert_one_bad_entry(path, "line 4, Timestamp: found 3, expected at least 9", n_good_requests=6)


def test_a_first_timestamp_far_from_the_others_is_the_one_that_is_skipped(write_file):
    path = write_file(msr_reads([0, 400 * MSR_TICKS_PER_YEAR, 401 * MSR_TICKS_PER_YEAR]))

    message = "line 1, Timestamp: found 0, expected .* within ten years of the median"
    assert_one_bad_entry(path, message, n_good_requests=2)


@pytest.mark.parametrize("suffix", [".gz", ".xz"])
def test_a_truncated_compressed_file_is_refused(suffix, tmp_path):
    path = tmp_path / file_name("msr", suffix)
    write_trace(example_trace(), path, "msr")
    path.write_bytes(path.read_bytes()[:-20])

    with pytest.raises(InputError, match="compressed data"):
        read_trace(path)


def test_a_missing_file_is_refused(tmp_path):
    with pytest.raises(InputError, match="there is no such file"):
        read_trace(tmp_path / "missing")


@pytest.mark.slow
@pytest.mark.parametrize("format", WRITERS)
def test_random_damage_gives_an_input_error_or_a_trace(format, tmp_path):
    path = tmp_path / file_name(format)
    write_trace(example_trace(30), path, format)
    content = path.read_bytes()
    rng = np.random.default_rng(5)

    for given_format in [None, format] * 30:
        path.write_bytes(damage(content, rng))

        for skip_bad in (False, True):
            with suppress(InputError):
                assert len(read_requests(path, given_format, skip_bad=skip_bad).trace) > 0

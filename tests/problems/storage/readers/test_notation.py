"""Quoted fields, hexadecimal numbers, thousands separators and times of day are read rightly or refused."""

from itertools import product

import numpy as np
import pytest

from allocenv.problems.storage.readers import read_requests
from allocenv.problems.storage.readers.notation import OTHER_SIGN, readings
from allocenv.problems.storage.readers.parsing import OK, parse_number
from allocenv.problems.storage.readers.sampling import SAMPLE_LINES
from allocenv.utils.errors import InputError
from tests.support.notes import words

MILLISECOND_NS = 10**6
COLUMNS = "time:ms,-,offset,size"


def milliseconds(result):
    return (result.trace.requests.time / MILLISECOND_NS).tolist()


# Fields and numbers


@pytest.mark.parametrize(
    "text",
    [
        '1,"a,b",4096,8192\n1001, "c"",""d" ,1048576,4096\n',
        '1;"a,b,c,d,e;f";4096;8192\n1001;5" disk;1048576;4096\n',
        '"1"\t"a b c"\t"4096"\t"8192"\n"1001"\t"7 zip"\t"1048576"\t"4096"\n',
        "0x1,a,0x1000,0X2000\n0x3e9,a,0x100000,0x1000\n",
        '1,a,"4,096","8,192"\n"1,001",a,"1,048,576","4,096"\n',
        "1,000;a;4,096;8,192\n2,000;a;1,048,576;4,096\n",
        "1.000;a;4.096;8.192\n2.000;a;0x100000;4.096\n",
        "1,500;a;4.096;8.192\n1.001,500;a;1.048.576;4.096\n",
        "1 a 4,096 8,192\n1,001 a 1,048,576 4,096\n",
        "1;a;4'096;8'192\n1'001;a;1'048'576;4'096\n",
    ],
)
def test_every_notation_gives_the_same_requests(text, write_file):
    result = read_requests(write_file(text), columns=COLUMNS)

    requests = result.trace.requests
    assert milliseconds(result) == [0, 1000]
    assert requests.address[requests.first_page].tolist() == [1, 256]
    assert requests.n_pages.tolist() == [2, 1]


@pytest.mark.parametrize("row", ["{},250;a;0;4096", "{}.250;a;0;4096", "{}.250,a,0,512"])
def test_three_decimals_are_decimals_in_a_file_without_thousands_separators(row, write_file):
    path = write_file(f"{row.format(1)}\n{row.format(2)}\n")

    assert milliseconds(read_requests(path, columns=COLUMNS)) == [0, 1]


@pytest.mark.parametrize(
    "text",
    [
        '"1,234",a,0,4096\n',
        "1,234;a;0;512\n",
        "1.234;a;0;512\n",
        "0.5;a;0;4.096\n",
        "0.5;a;0;512\n0,6;a;0;512\n1,234;a;0;512\n",
        "1,a,0,4096\n" * SAMPLE_LINES + "2,a,0,4.096\n",
    ],
)
def test_a_number_with_two_readings_is_refused(text, write_file):
    with pytest.raises(InputError, match="decimals or thousands"):
        read_requests(write_file(text), columns=COLUMNS)


@pytest.mark.parametrize("sign", OTHER_SIGN)
def test_the_compiled_parser_agrees_with_the_patterns(sign):
    parts = ["", "0", "250", "1024", ".", ",", f"{OTHER_SIGN[sign]}500", "\u00a0125", "0x", "f"]

    for field in sorted(set(map("".join, product(parts, repeat=4)))):
        text = np.frombuffer(f"{field}\n".encode(), np.uint8)
        value, status = parse_number(text, 0, len(text) - 1, 0, False, ord(sign), ord(OTHER_SIGN[sign]))

        values = readings(field)
        if sign in values and not field.startswith("\u00a0"):  # Python's `float` ignores leading spaces
            assert (value, status) == (pytest.approx(int(values[sign]), rel=1e-15), OK), field
        elif not values:
            assert status != OK, field


def test_a_header_is_enough_for_hexadecimal_offsets_and_times_of_day(write_file):
    path = write_file("time;op;offset;Size (B)\n09:00:00,5;R;0x1000;16.384\n09:00:01,5;W;0x2000;4.096\n")

    result = read_requests(path)

    assert milliseconds(result) == [0, 1000]
    assert result.trace.requests.n_pages.tolist() == [4, 1]


# Times of day


def clock_lines(times):
    return "".join(f"{time},a,0,4096\n" for time in times)


@pytest.mark.parametrize("has_header", [True, False])
def test_biosnoop_is_read_across_midnight(has_header, write_file):
    header = "TIMESTAMP    COMM           PID     DISK    T    SECTOR     BYTES   LAT(ms)\n"
    rows = (
        "23:59:59.506 postgres       4242    sdb     RM   2880       4096      0.974\n"
        "23:59:59.900 jbd2/sdb-8     311     sdb     FWS  0          0         0.100\n"
        "00:00:00.586 DOM Worker     4243    sdb     W    1344       16384     0.137\n"
    )

    result = read_requests(write_file(header + rows)) if has_header else read_requests(write_file(rows), "biosnoop")

    assert milliseconds(result) == [0, 1080]
    assert result.trace.requests.n_pages.tolist() == [1, 4]
    assert "pass midnight" in words(result.notes)


@pytest.mark.parametrize(
    ("times", "seconds"),
    [
        (["11:59:59 PM", "12:00:01 AM", "1:00:00 PM"], [0, 2, 13 * 3600 + 1]),
        (["23:00:00", "01:00:00", "23:00:00", "01:00:00"], [0, 2 * 3600, 24 * 3600, 26 * 3600]),
        (["00:00:01", "23:59:59", "00:00:02"], [0, 2, 3]),
    ],
    ids=["12 hours", "two midnights", "logged late"],
)
def test_times_of_day_are_counted_on(times, seconds, write_file):
    result = read_requests(write_file(clock_lines(times)), columns="time:s,-,offset,size", sort=True)

    assert milliseconds(result) == [1000 * second for second in seconds]


@pytest.mark.parametrize("time", ["02:00:00", "24:00:00", "03:61:00", "03:14.5", "03:14:", "3.5", "03:14:59:506"])
def test_a_clock_that_is_set_back_or_invalid_is_refused(time, write_file):
    path = write_file(clock_lines(["02:59:58", "02:59:59", time]))

    with pytest.raises(InputError, match="line 3, time"):
        read_requests(path, columns="time:s,-,offset,size")


@pytest.mark.parametrize(("field", "expected"), [("4.096e3", 4096), ("1.0486E+06", 1_048_600), ("4096.5e-1", 409)])
def test_an_exponent_keeps_the_decimals_that_it_shifts_before_the_point(field, expected):
    text = np.frombuffer(f"{field}\n".encode(), np.uint8)

    assert parse_number(text, 0, len(field), 0, True, ord("."), 0) == (expected, OK)

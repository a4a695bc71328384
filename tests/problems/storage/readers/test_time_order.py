"""Sorting repairs timestamps that are out of order, and never shuffles a trace in silence."""

import numpy as np
import pytest

from allocenv.problems.storage.readers import read_requests
from allocenv.utils.errors import InputError
from tests.support.notes import words
from tests.support.paths import DATA

GAPS_FILE = DATA / "cases" / "storage" / "gaps.trace"  # in the layout of DiskSim's validation traces
GAPS = np.random.default_rng(0).exponential(1000, 400).astype(int)
CLOCK = np.cumsum(GAPS)

DURATIONS = {
    "few": GAPS[:30],
    "mostly_zero": np.where(GAPS > 2000, GAPS, 0),
    "in_phases": GAPS * np.repeat([1, 100, 1, 100], 100),
}
TIMESTAMPS = {
    "completions_of_a_deep_queue": CLOCK + 20 * GAPS[::-1],
    "newest_first": CLOCK[::-1],
    "one_disk_after_another": CLOCK.reshape(-1, 8).T.ravel(),
    "shuffled_dates": 1_700_000_000 * 10**6 + CLOCK[np.argsort(GAPS)],
}


@pytest.fixture
def read(write_file):
    def read_times(times, **options):
        path = write_file("".join(f"{time},R,0,4096\n" for time in times))
        return read_requests(path, columns="time:us,op,offset,size", **options)

    return read_times


@pytest.mark.parametrize("options", [{}, {"sort": True}, {"skip_bad": True}])
def test_gaps_are_not_taken_for_times(options):
    with pytest.raises(InputError, match=r"out of order.* probably no clock.* in order\.$") as error:
        read_requests(GAPS_FILE, columns="op,-,offset:512,size:512,-,time:us", **options)

    assert "--sort" not in str(error.value)


def test_the_advice_to_skip_the_gaps_works():
    assert len(read_requests(GAPS_FILE, columns="op,-,offset:512,size:512,-,-").trace) == 100


@pytest.mark.parametrize("name", DURATIONS)
def test_other_durations_are_refused(name, read):
    with pytest.raises(InputError, match="probably no clock"):
        read(DURATIONS[name], sort=True)


@pytest.mark.parametrize("name", TIMESTAMPS)
def test_timestamps_are_sorted_however_often_they_step_back(name, read):
    times = TIMESTAMPS[name]
    np.testing.assert_array_equal(read(times, sort=True).trace.requests.time, 1000 * np.sort(times - times.min()))


def test_a_clock_that_wraps_is_not_sorted_in_silence(read):
    wrapping_clock = CLOCK % 2**17

    with pytest.raises(InputError, match="unless the clock has wrapped"):
        read(wrapping_clock)
    assert "the times start over" in words(read(wrapping_clock, sort=True).notes)
    assert read(TIMESTAMPS["completions_of_a_deep_queue"], sort=True).notes == ()

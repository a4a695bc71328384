"""Which of fio's jobs had the device to themselves. The entries have the form in which fio 3.33 prints them.

It prints no bare `stonewall` or `new_group`. `job_start`, of later versions, is that of `__show_run_stats` in stat.c.
"""

import json

import pytest

from allocenv.tools.storage.fit.fio import read_fio

SECONDS = 20


def job(name, group=0, start=None, kib=4, n_threads=1, **options):
    timer = {"mean": 200_000.0, "percentile": {"99.000000": 400_000}}
    read = {"total_ios": 1000, "io_bytes": 1000 * kib * 1024, "runtime": 1000 * SECONDS + 1, "lat_ns": timer}
    entry = {"jobname": name, "groupid": group, "job options": options, "read": read}
    times = {} if start is None else {"job_start": 1_700_000_000_000 + 1000 * start}
    return entry | times | {"job_runtime": 1000 * SECONDS * n_threads}


CLONES = {"numjobs": "4", "n_threads": 4}
CASES = {  # the jobs, the seconds of the whole run, and the jobs to use
    "stonewall": ([job("a"), job("b", 1)], 41, "ab"),
    "new_group": ([job("a"), job("b", 1)], 21, ""),
    "new_group among the options": ([job("a"), job("b", 1, new_group="1"), job("c", 2)], 41, "c"),
    "stonewall with times": ([job("a", 0, 0), job("b", 1, 20)], 41, "ab"),
    "new_group with times": ([job("a", 0, 0), job("b", 1, 0), job("c", 2, 20)], 41, "c"),
    "wait_for": ([job("a"), job("b", wait_for="a"), job("c", wait_for="b")], 61, "abc"),
    "two that wait for one": ([job("a"), job("b", wait_for="a"), job("c", wait_for="a")], 41, "a"),
    "startdelay": ([job("a"), job("b", startdelay="25")], 46, "ab"),
    "merged sizes": ([job("a", kib=60, bs="128k")], 21, ""),
    "merged jobs of one size": ([job("a", n_threads=2, bs="4k")], 21, ""),
    "merged clones in turn": ([job("a", 0, 0, **CLONES), job("b", 1, 20, **CLONES)], 41, "ab"),
}


@pytest.mark.parametrize(("jobs", "elapsed", "expected"), CASES.values(), ids=CASES)
def test_only_jobs_that_ran_alone_are_used(tmp_path, jobs, elapsed, expected):
    file = tmp_path / "fio.json"
    entries = [entry | {"elapsed": elapsed} for entry in jobs]
    file.write_text(json.dumps({"global options": {"rw": "randread", "direct": "1"}, "jobs": entries}))

    used, skipped = read_fio(file)

    assert "".join(measurement.job_name for measurement in used) == expected
    assert all("stonewall is missing" in entry.reason for entry in skipped)

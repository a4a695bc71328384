"""Synthetic traces have the statistics of their workloads."""

import numpy as np
import pytest

from allocenv.cli.problems.storage import generate_command
from allocenv.problems.storage.instances.generator import generate
from allocenv.problems.storage.instances.workloads import PRESETS, Workload
from allocenv.problems.storage.readers import read_trace
from allocenv.tools.storage.trace_statistics import statistics


@pytest.mark.parametrize("name", PRESETS)
def test_a_trace_has_the_statistics_of_its_workload(name):
    workload = PRESETS[name]

    measured = statistics(generate(workload, np.random.default_rng(1)))

    assert measured["requests"] == pytest.approx(workload.requests, rel=0.01)
    assert measured["unique_pages"] == pytest.approx(workload.unique_pages, rel=0.01)
    assert measured["write_fraction"] == pytest.approx(workload.write_fraction, rel=0.1, abs=0.005)
    assert measured["mean_kib"] == pytest.approx(workload.mean_kib, rel=0.1)
    assert measured["accesses_per_page"] == pytest.approx(workload.accesses_per_page, rel=0.1)
    assert measured["sequential_fraction"] == pytest.approx(workload.sequential_fraction, rel=0.1, abs=0.02)
    assert measured["seconds"] == pytest.approx(workload.requests / workload.per_second, rel=0.1)


def test_the_same_seed_gives_the_same_trace():
    first = generate("like_usr_0", np.random.default_rng(3))
    second = generate("like_usr_0", np.random.default_rng(3))

    np.testing.assert_equal(first.requests, second.requests)


def hot_share(skew):
    """Return the share of the accesses that go to the hottest tenth of the pages."""
    workload = Workload(
        "skewed",
        write_fraction=0.5,
        mean_kib=4,
        accesses_per_page=20,
        unique_pages=5000,
        sequential_fraction=0,
        skew=skew,
        drift=0,
        recency=0,
    )
    counts = np.sort(np.bincount(generate(workload, np.random.default_rng(0)).page_accesses))
    return counts[-500:].sum() / counts.sum()


def test_more_skew_concentrates_the_accesses():
    assert hot_share(0.2) < hot_share(0.8) < hot_share(1.0) < hot_share(1.4)


def test_the_number_of_requests_can_be_chosen():
    assert PRESETS["like_mds_0"].with_requests(5000).requests == pytest.approx(5000, rel=0.01)


@pytest.mark.parametrize(("hours", "requests", "expected_requests"), [(0.05, None, 18_000), (24, 5_000, 5_000)])
def test_the_duration_can_be_chosen(hours, requests, expected_requests, tmp_path):
    path = tmp_path / "trace.csv"

    generate_command(path, like="prxy_1", requests=requests, hours=hours, format="table")

    measured = statistics(read_trace(path))
    assert measured["requests"] == pytest.approx(expected_requests, rel=0.01)
    assert measured["seconds"] == pytest.approx(3600 * hours, rel=0.1)


@pytest.mark.parametrize("invalid", [{"write_fraction": 1.5}, {"mean_kib": 1}, {"accesses_per_page": 0.5}])
def test_impossible_statistics_are_refused(invalid):
    valid = {"write_fraction": 0.5, "mean_kib": 8, "accesses_per_page": 2, "unique_pages": 9}

    with pytest.raises(ValueError, match="Expected"):
        Workload("impossible", **(valid | invalid))

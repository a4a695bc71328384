"""Work is sized by the job's memory, and not by the machine's."""

import psutil
import pytest

from allocenv.utils.files.io import write_atomically
from allocenv.utils.processes import cores


@pytest.mark.parametrize(
    ("own_group", "files", "has_limit"),
    [
        ("0::/", {"memory.max": "max"}, False),
        ("0::/", {"memory.max": "1000"}, True),
        ("0::/", {"memory.max": "max", "memory.high": "1000"}, True),
        ("0::/job/step", {"job/memory.max": "1000", "job/step/memory.max": "max"}, True),
        ("4:memory:/docker/1f", {"memory/memory.limit_in_bytes": "1000"}, True),
    ],
)
def test_the_tightest_limit_of_a_control_group_counts(own_group, files, has_limit, tmp_path, monkeypatch):
    monkeypatch.setattr(cores, "OWN_CGROUPS", tmp_path / "own")
    monkeypatch.setattr(cores, "CGROUP_ROOT", tmp_path)
    for name, content in {"own": own_group, **files}.items():
        write_atomically(tmp_path / name, content)

    assert (cores.usable_bytes() < 1000) == has_limit
    assert cores.usable_bytes() <= psutil.virtual_memory().total


@pytest.mark.parametrize(("grant", "n_cores"), [("1", 1), ("3", 3), ("64", 8), ("", 8), ("0", 8), ("2(x4)", 8)])
def test_slurms_grant_limits_the_cores_of_a_job_that_is_not_bound_to_them(grant, n_cores, tmp_path, monkeypatch):
    monkeypatch.setattr("loky.cpu_count", lambda: 8)
    monkeypatch.setattr(cores, "CGROUP_ROOT", tmp_path)
    monkeypatch.setenv("SLURM_CPUS_PER_TASK", grant)

    assert cores.usable_cores() == n_cores


@pytest.mark.parametrize(
    ("own_group", "files"),
    [
        ("0::/", {"memory.max": "2000", "memory.current": "1900", "memory.stat": "active_file 100\ninactive_file 200"}),
        ("4:memory:/", {"memory/memory.limit_in_bytes": "2000", "memory/memory.usage_in_bytes": "1600"}),
    ],
)
def test_what_others_in_the_group_use_is_not_free_but_cached_files_are(own_group, files, tmp_path, monkeypatch):
    monkeypatch.setattr(cores, "OWN_CGROUPS", tmp_path / "own")
    monkeypatch.setattr(cores, "CGROUP_ROOT", tmp_path)
    for name, content in {"own": own_group, **files}.items():
        write_atomically(tmp_path / name, content)

    assert cores.usable_bytes() == 400


def test_a_quota_below_the_root_group_limits_the_cores(tmp_path, monkeypatch):
    monkeypatch.setattr("loky.cpu_count", lambda: 8)
    monkeypatch.setattr(cores, "OWN_CGROUPS", tmp_path / "own")
    monkeypatch.setattr(cores, "CGROUP_ROOT", tmp_path)
    for name, content in {"own": "0::/job/step", "job/cpu.max": "250000 100000", "job/step/cpu.max": "max 1"}.items():
        write_atomically(tmp_path / name, content)

    assert cores.usable_cores() == 3


@pytest.mark.parametrize(("quota", "n_cores"), [("200000", 2), ("-1", 8)])
def test_a_nested_quota_of_version_1_counts(quota, n_cores, tmp_path, monkeypatch):
    monkeypatch.setattr("loky.cpu_count", lambda: 8)
    monkeypatch.delenv("SLURM_CPUS_PER_TASK", raising=False)
    monkeypatch.setattr(cores, "OWN_CGROUPS", tmp_path / "own")
    monkeypatch.setattr(cores, "CGROUP_ROOT", tmp_path)
    write_atomically(tmp_path / "own", "3:cpu,cpuacct:/job/step")
    write_atomically(tmp_path / "cpu,cpuacct/job/cpu.cfs_quota_us", quota)
    write_atomically(tmp_path / "cpu,cpuacct/job/cpu.cfs_period_us", "100000")

    assert cores.usable_cores() == n_cores

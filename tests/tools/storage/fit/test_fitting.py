"""A device fitted to what fio measured reproduces it."""

import json
import re
from dataclasses import replace

import numpy as np
import pytest

from allocenv.problems.storage.simulator.devices import DEVICES, Device
from allocenv.tools.storage.fit.fitting import TooFewJobs, fit_device
from allocenv.utils.errors import InputError
from tests.support.fio_output import fio_json

FLASH = Device("flash", 80, 25, 7.3, 8.0, read_sigma=0.3, write_sigma=0.6)
DISK = Device(
    "disk", 100, 120, 19.5, 21, seek_us=8500, track_us=1000, rotation_us=4166, read_sigma=0.1, write_sigma=0.1
)
ALL_MODES = ("read", "write", "randread", "randwrite")
MAX_MEAN_ERROR = 0.05
MAX_P99_ERROR = 0.15


def fit_measurements(tmp_path, device, **options):
    path = tmp_path / "fio.json"
    path.write_text("fio: a warning\n" + fio_json(device, **options))
    return fit_device(path, device.name)


def test_the_parameters_of_a_flash_device_are_recovered(tmp_path):
    fit = fit_measurements(tmp_path, FLASH, modes=ALL_MODES)
    for name in ("read_us", "write_us", "read_page_us", "write_page_us", "read_sigma", "write_sigma"):
        assert getattr(fit.device, name) == pytest.approx(getattr(FLASH, name), rel=0.05), name

    assert fit.device.seek_us == 0
    assert fit.max_mean_error < MAX_MEAN_ERROR
    assert fit.max_p99_error < MAX_P99_ERROR


@pytest.mark.slow
def test_the_parameters_of_a_disk_are_recovered(tmp_path):
    fit = fit_measurements(tmp_path, DISK, modes=ALL_MODES)
    for name in ("seek_us", "rotation_us", "read_page_us"):
        assert getattr(fit.device, name) == pytest.approx(getattr(DISK, name), rel=0.1), name

    assert fit.max_mean_error < MAX_MEAN_ERROR
    assert fit.max_p99_error < MAX_P99_ERROR


@pytest.mark.slow
def test_a_disk_is_found_if_its_sequential_jobs_have_another_block_size(tmp_path):
    parts = {
        "random": {"sizes": (4, 64), "modes": ALL_MODES[2:]},
        "sequential": {"sizes": (128,), "modes": ALL_MODES[:2]},
    }
    for name, options in parts.items():
        (tmp_path / name).write_text(fio_json(DISK, **options))

    fit = fit_device([tmp_path / name for name in parts])
    assert fit.max_mean_error < MAX_MEAN_ERROR
    for name in ("seek_us", "read_page_us", "write_page_us"):
        assert getattr(fit.device, name) == pytest.approx(getattr(DISK, name), rel=0.2), name


@pytest.mark.parametrize(
    ("modes", "missing"), [(ALL_MODES[2:], "sequential reads"), (ALL_MODES[:2], "random reads and writes")]
)
def test_a_disk_with_too_few_jobs_is_not_mistaken_for_flash(modes, missing, tmp_path):
    with pytest.raises(TooFewJobs, match=missing):
        fit_measurements(tmp_path, DISK, modes=modes)


@pytest.mark.slow
def test_seeks_within_a_file_are_those_of_its_share_of_the_disk(tmp_path):
    data = json.loads(fio_json(replace(DISK, seek_us=1400), modes=ALL_MODES))
    data["global options"]["size"] = "100g"
    (tmp_path / "t.json").write_text(json.dumps(data))
    device = fit_device(tmp_path / "t.json", gigabytes=10_000).device
    within = device.track_us + (device.seek_us - device.track_us) * (107.4 / 10_000) ** 0.5

    assert within == pytest.approx(1400, rel=0.1)
    assert device.seek_us > 3000


@pytest.mark.parametrize("channels", [1, 8])
def test_deeper_queues_reveal_the_parallelism(channels, tmp_path):
    fit = fit_measurements(tmp_path, FLASH, depths=(1, 8, 32), channels=channels)
    assert fit.parallelism == pytest.approx((channels, channels), rel=0.1)
    assert fit.max_mean_error < MAX_MEAN_ERROR
    assert fit.max_p99_error < MAX_P99_ERROR


@pytest.mark.parametrize("name", DEVICES)
def test_presets_are_recovered(name, tmp_path):
    fit = fit_measurements(tmp_path, DEVICES[name], modes=ALL_MODES, n=20_000)
    assert fit.max_mean_error < MAX_MEAN_ERROR
    assert fit.max_p99_error < MAX_P99_ERROR


def test_several_files_make_one_device(tmp_path):
    for mode in ("randread", "randwrite"):
        (tmp_path / f"{mode}.json").write_text(fio_json(FLASH, modes=(mode,)))

    fit = fit_device([tmp_path / "randread.json", tmp_path / "randwrite.json"], gigabytes=960, dwpd=1)
    assert fit.device.gigabytes == 960
    assert fit.device.dwpd == 1
    assert len(fit.predictions) == 8


def test_jobs_that_failed_or_mix_are_left_out_and_named(tmp_path):
    data = json.loads(fio_json(FLASH))
    job = data["jobs"][0]
    data["jobs"].append({**job, "jobname": "both", "job options": {"rw": "randrw"}})
    slow = {**job["read"], "clat_ns": {"mean": 9e6}}
    data["jobs"].append({**job, "jobname": "bad", "error": 5, "read": slow})
    (tmp_path / "t.json").write_text(json.dumps(data))
    fit = fit_device(tmp_path / "t.json")

    assert fit.skipped_jobs == ("both (mixes reads and writes)", "bad (failed with error 5)")
    assert fit.max_mean_error < MAX_MEAN_ERROR


def test_the_error_for_too_few_jobs_lists_the_skipped_ones(tmp_path):
    data = json.loads(fio_json(FLASH, depths=(8,), n=100))
    data["jobs"][0]["job options"]["rw"] = "rw"
    (tmp_path / "t.json").write_text(json.dumps(data))

    with pytest.raises(TooFewJobs, match=r"left out: .*4k-8 \(mixes reads and writes\), .*16k-8 \(8 in flight\)"):
        fit_device(tmp_path / "t.json")


def test_messages_around_the_json_are_ignored(tmp_path):
    before = fio_json(DISK, n=100)
    text = f"fio: odd {{thing}}\n{before}\n{fio_json(FLASH)}\nfio: terminating on signal 2 {{}}\n"
    (tmp_path / "t.json").write_text(text)

    assert fit_device(tmp_path / "t.json").device.read_us == pytest.approx(FLASH.read_us, rel=0.05)


def test_the_jobs_of_a_client_are_read_without_their_sum(tmp_path):
    data = json.loads(fio_json(FLASH))
    data["client_stats"] = [*data.pop("jobs"), {"jobname": "All clients", "read": {"total_ios": 1}}]
    (tmp_path / "t.json").write_text(json.dumps(data))

    assert len(fit_device(tmp_path / "t.json").predictions) == 8


def changed_fio_json(**change):
    data = json.loads(fio_json(FLASH, n=100))
    job = data["jobs"][0]
    job["job options"].update(change.pop("options", {}))
    job["read"]["clat_ns"].update(change)
    return json.dumps(data)


INVALID_FILES = {
    "not JSON": ("{", "the JSON output of fio"),
    "a list": ("[]", "content: found '[]'"),
    "no jobs": ("{}", "jobs: found None"),
    "reads only": (fio_json(FLASH, modes=("randread",), n=100), "writes of at least two block sizes"),
    "one size": (fio_json(FLASH, sizes=(4,), n=100), "reads of at least two block sizes"),
    "a mean of text": (
        changed_fio_json(mean="fast"),
        "jobs[0].read.clat_ns.mean: found 'fast', expected a number above 0",
    ),
    "a negative mean": (changed_fio_json(mean=-1), "jobs[0].read.clat_ns.mean: found -1"),
    "a percentile of none": (changed_fio_json(percentile={"99.000000": None}), "percentile.99.000000: found None"),
    "a size of text": (
        changed_fio_json(options={"bs": "big"}).replace("io_bytes", "unmeasured"),
        "bs: found 'big', expected a size",
    ),
    "a depth of none": (
        changed_fio_json(options={"iodepth": "0"}),
        "iodepth: found '0', expected a number of at least 1",
    ),
}


@pytest.mark.parametrize("case", INVALID_FILES)
def test_an_invalid_field_is_named(case, tmp_path):
    text, message = INVALID_FILES[case]
    (tmp_path / "fio.json").write_text(text)

    with pytest.raises(InputError, match=re.escape(message)):
        fit_device(tmp_path / "fio.json")


ODD_VALUES = [None, -1, 0, 1e300, 1e15, "", "x", [], {}, True, "99999999999", "4k", float("nan"), "randrw"]


@pytest.mark.slow
def test_odd_values_anywhere_give_an_input_error_or_a_fit(tmp_path):
    rng = np.random.default_rng(0)
    path = tmp_path / "fio.json"
    text = fio_json(FLASH, sizes=(4, 16), n=100)

    for _ in range(300):
        data = json.loads(text)
        container = data["jobs"][rng.integers(len(data["jobs"]))] if rng.random() < 0.9 else data
        while True:
            key = (
                list(container)[rng.integers(len(container))]
                if isinstance(container, dict)
                else int(rng.integers(len(container)))
            )
            if not isinstance(container[key], dict | list) or not container[key] or rng.random() < 0.2:
                break
            container = container[key]
        container[key] = ODD_VALUES[rng.integers(len(ODD_VALUES))]
        path.write_text(json.dumps(data))
        try:
            assert fit_device(path).device.read_us > 0
        except InputError:
            continue

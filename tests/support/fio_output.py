"""The JSON output that fio would print for a device with known latencies."""

import json
from itertools import product

import numpy as np

PAGE_KIB = 4
PERCENTILES = (50, 99, 99.9)
MEAN_ROOT_DISTANCE = 8 / 15  # the mean of sqrt|x - y| for two random points of the unit interval
NO_IO = {"io_bytes": 0, "total_ios": 0, "clat_ns": {"mean": 0.0}}


def fio_json(
    device, sizes=(4, 16, 64, 256), depths=(1,), modes=("randread", "randwrite"), channels=1, seed=0, n=40_000
):
    """Return the output for one job of `n` I/Os per mode, size in KiB and queue depth.

    The device serves `channels` I/Os at once.
    """
    rng = np.random.default_rng(seed)

    jobs = []
    for mode, size_kib, depth in product(modes, sizes, depths):
        queue_length = max(1, depth // channels)
        latencies_us = sum(_service_times_us(device, mode, size_kib, n, rng) for _ in range(queue_length))
        jobs.append(_job(mode, size_kib, depth, latencies_us))

    options = {"ioengine": "libaio", "direct": "1"}
    return json.dumps({"fio version": "fio-3.36", "global options": options, "jobs": jobs})


def _service_times_us(device, mode, size_kib, n_ios, rng):
    n_further_pages = size_kib // PAGE_KIB - 1
    if "write" in mode:
        transfer_us = device.write_us + device.write_page_us * n_further_pages
        sigma = device.write_sigma
    else:
        transfer_us = device.read_us + device.read_page_us * n_further_pages
        sigma = device.read_sigma

    seek_us = 0.0
    if "rand" in mode and device.seek_us:
        distance = np.abs(rng.random(n_ios) - rng.random(n_ios))
        travel_us = (device.seek_us - device.track_us) / MEAN_ROOT_DISTANCE * np.sqrt(distance)
        seek_us = device.track_us + travel_us + device.rotation_us

    return (transfer_us + seek_us) * rng.lognormal(-(sigma**2) / 2, sigma, n_ios)


def _job(mode, size_kib, depth, latencies_us):
    percentiles = {f"{level:.6f}": int(np.percentile(latencies_us, level) * 1000) for level in PERCENTILES}
    statistics = {
        "io_bytes": len(latencies_us) * size_kib * 1024,
        "total_ios": len(latencies_us),
        "clat_ns": {"mean": latencies_us.mean() * 1000, "percentile": percentiles},
    }

    is_write = "write" in mode
    return {
        "jobname": f"{mode}-{size_kib}k-{depth}",
        "job options": {"rw": mode, "bs": f"{size_kib}k", "iodepth": str(depth)},
        "read": NO_IO if is_write else statistics,
        "write": statistics if is_write else NO_IO,
    }

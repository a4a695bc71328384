"""Measure `allocenv train storage --input` on a generated trace of five million requests that touches 100 GB.

    python -m benchmarks.learning.long_trace

It prints the CPU time and the peak memory, beside those of the default `allocenv train storage`. It needs Linux.
"""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

import numpy as np

N_REQUESTS = 5_000_000
REQUEST_BYTES = 65_536
N_BLOCKS = 2_500_000
N_HOT_BLOCKS = 5_000
TICKS_PER_REQUEST = 50_000  # 5 ms


def write_trace(path: Path, rng: np.random.Generator) -> int:
    """Write a trace in the MSR format, with half of its requests on hot blocks. Return the bytes that it touches."""
    is_hot = rng.random(N_REQUESTS) < 0.5
    blocks = rng.integers(np.where(is_hot, N_HOT_BLOCKS, N_BLOCKS))
    is_write = rng.random(N_REQUESTS) < 0.3

    with path.open("w", encoding="utf-8") as file:
        for request, block in enumerate(blocks):
            kind = "Write" if is_write[request] else "Read"
            file.write(f"{request * TICKS_PER_REQUEST},host,0,{kind},{block * REQUEST_BYTES},{REQUEST_BYTES},0\n")

    return len(np.unique(blocks)) * REQUEST_BYTES


def measure_training(folder: str, *options: str) -> str:
    """Train in a process of its own, and describe what that took."""
    command = [sys.executable, "-m", "allocenv", "train", "storage", "--processes", "1", *options]
    with subprocess.Popen(command, cwd=folder) as process:
        _, status, usage = os.wait4(process.pid, 0)

    if status:
        raise subprocess.CalledProcessError(os.waitstatus_to_exitcode(status), command)
    return f"{usage.ru_utime + usage.ru_stime:.0f} CPU seconds and {usage.ru_maxrss * 1024 / 1e9:.1f} GB"


def main() -> None:
    with tempfile.TemporaryDirectory() as folder:
        touched_bytes = write_trace(Path(folder, "long.csv"), np.random.default_rng(0))
        on_the_trace = measure_training(folder, "--input", "long.csv")
        by_default = measure_training(folder)

    print(f"The trace touches {touched_bytes / 1e9:.0f} GB, and took {on_the_trace}.")
    print(f"The default training took {by_default}.")


if __name__ == "__main__":
    main()

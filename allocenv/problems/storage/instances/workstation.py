"""Synthetic, read-heavy traces of a workstation, whose reads can be predicted in part. Migration agents train on them.

Files lie one after another on the volume. A program is a fixed list of reads in a few files: sequential runs, or
scattered pages, as when a library is paged in. The user launches programs, some far more often than others, and each
launch skips some of its reads. In between come files that are read only once. A background task writes and reads
single extents all the while. Each trace draws its own sizes and rates.
"""

import numpy as np

from allocenv.core import LongArray
from allocenv.problems.storage.instances.phased import gaps_us, log_uniform
from allocenv.problems.storage.simulator.trace import PAGE_BYTES, Trace

N_REQUESTS = 8_000
N_FILES = 2_000
N_BACKGROUND_EXTENTS = 500
READ_PAGES = (1, 1, 2, 4, 4, 8, 8, 16)  # the sizes in which files are read
MAX_FILE_READS = 40


def generate_workstation(name: str, rng: np.random.Generator) -> Trace:
    """Return a trace of N_REQUESTS requests."""
    files = _draw_files(rng)
    reads = _launch_programs(files, rng)

    # The background task takes the place of some requests, and the programs' reads move back.
    is_background = rng.random(N_REQUESTS) < rng.uniform(0.05, 0.3)
    extents = reads[np.cumsum(~is_background)]

    volume_pages = files[-1][-1].sum()
    popular_pages = rng.integers(volume_pages, size=N_BACKGROUND_EXTENTS)
    n_background = int(is_background.sum())
    extents[is_background, 0] = popular_pages[_zipf_ranks(N_BACKGROUND_EXTENTS, n_background, rng)]
    extents[is_background, 1] = rng.geometric(0.6, n_background)
    is_write = is_background & (rng.random(N_REQUESTS) < rng.uniform(0.0, 0.7))

    gaps = gaps_us(N_REQUESTS, log_uniform(rng, 4_000, 20_000), rng.uniform(0.0, 0.15), rng)
    time_ns = (1e3 * np.cumsum(gaps)).astype(np.int64)
    return Trace.from_bytes(name, time_ns, extents[:, 0] * PAGE_BYTES, extents[:, 1] * PAGE_BYTES, is_write)


def _draw_files(rng: np.random.Generator) -> list[LongArray]:
    """Return for each file the first page and the size of the reads that cover it, [n, 2]."""
    read_pages = rng.choice(READ_PAGES, N_FILES)
    n_reads = np.minimum(np.ceil(rng.lognormal(rng.uniform(0.6, 1.4), 1.0, N_FILES)), MAX_FILE_READS).astype(np.int64)

    gap_pages = rng.integers(200, size=N_FILES) * (rng.random(N_FILES) < 0.5)
    file_ends = np.cumsum(read_pages * n_reads + gap_pages)

    # Each read begins as many reads before the end of its file as are left of that file.
    last_reads = np.cumsum(n_reads)
    n_left = np.repeat(last_reads, n_reads) - np.arange(last_reads[-1])
    sizes = np.repeat(read_pages, n_reads)
    reads = np.column_stack([np.repeat(file_ends, n_reads) - sizes * n_left, sizes])
    return np.split(reads, last_reads[:-1])


def _launch_programs(files: list[LongArray], rng: np.random.Generator) -> LongArray:
    """Return the reads of the programs in the order of their launches, [more than N_REQUESTS, 2]."""
    scattered_fraction = rng.uniform(0.2, 0.6)
    skipped_fraction = rng.uniform(0.02, 0.2)
    one_off_fraction = rng.uniform(0.05, 0.3)
    programs = [_draw_program(files, scattered_fraction, rng) for _ in range(rng.integers(30, 80))]

    launches = []
    n_reads = 0
    while n_reads <= N_REQUESTS:
        if rng.random() < one_off_fraction:
            program = _draw_program(files, scattered_fraction, rng)
        else:
            program = programs[int(len(programs) * rng.random() ** 2)]

        launches.append(program[rng.random(len(program)) >= skipped_fraction])
        n_reads += len(launches[-1])
    return np.concatenate(launches)


def _draw_program(files: list[LongArray], scattered_fraction: float, rng: np.random.Generator) -> LongArray:
    """Return the reads of a new program, [n, 2]."""
    parts = []
    for file in rng.integers(len(files), size=rng.integers(2, 16)):
        reads = files[file]
        if rng.random() < scattered_fraction:
            reads = rng.permutation(reads)[: 1 + len(reads) // 2]
        parts.append(reads)
    return np.concatenate(parts)


def _zipf_ranks(n_ranks: int, n_draws: int, rng: np.random.Generator) -> LongArray:
    ranks: LongArray = (n_ranks ** rng.random(n_draws)).astype(np.int64) - 1
    return ranks

"""blktrace writes one file for each CPU. Together they are one trace."""

import gzip
import struct

import numpy as np
import pytest

from allocenv.problems.storage.instances.sources import TraceOptions
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.readers.blktrace import EVENT_LAYOUT, MAGIC
from allocenv.problems.storage.readers.registry import read_requests
from allocenv.utils.hashing import fingerprint
from allocenv.utils.notes import Weight, with_weight
from tests.support.notes import weights, words

N_REQUESTS = 300
QUEUED_READ = 1 | 1 << 16


def write_recording(prefix, cpus, seed=0):
    """Write the same requests, with each in the file of one of these CPUs. The other CPUs get empty files."""
    sectors = 8 * np.random.default_rng(seed).integers(200, size=N_REQUESTS)
    contents = dict.fromkeys(range(max(cpus) + 1), b"")
    for index, sector in enumerate(sectors):
        cpu = cpus[index % len(cpus)]
        event = (MAGIC, index, index * 10**6, sector, 4096, QUEUED_READ, 1, 8 << 20, cpu, 0, 0)
        contents[cpu] += struct.pack(f"<{EVENT_LAYOUT}", *event)

    for cpu, content in contents.items():
        prefix.with_name(f"{prefix.name}.blktrace.{cpu}").write_bytes(content)


@pytest.mark.parametrize("named_cpu", [0, 2, 11])
def test_the_file_of_any_cpu_stands_for_the_whole_recording(named_cpu, tmp_path):
    write_recording(tmp_path / "whole", [0])
    write_recording(tmp_path / "sda", [1, 2, 11])

    merged = read_requests(tmp_path / f"sda.blktrace.{named_cpu}")

    assert fingerprint(merged.trace.requests) == fingerprint(
        read_requests(tmp_path / "whole.blktrace.0").trace.requests
    )
    assert words(merged.notes) == "Merged the files of 3 CPUs."


def test_a_folder_has_one_trace_for_each_device(tmp_path):
    write_recording(tmp_path / "sda", [0, 1])
    write_recording(tmp_path / "sdb", [1, 2], seed=1)

    traces = Storage(source=tmp_path).windows.traces

    assert [(trace.name, len(trace)) for trace in traces] == [("sda", N_REQUESTS), ("sdb", N_REQUESTS)]


def test_one_cpus_file_gets_a_caution_if_the_others_lie_beside_it(tmp_path):
    write_recording(tmp_path / "sda", [0, 1])
    file = tmp_path / "sda.blktrace.1"

    assert Weight.CAUTION in weights(Storage(source=file).source_traces.notes)
    assert Weight.CAUTION in weights(TraceOptions().read(str(file)).notes)
    assert Weight.CAUTION not in weights(Storage(source=tmp_path).source_traces.notes)


def test_a_cpus_file_that_cannot_be_merged_is_named(tmp_path):
    write_recording(tmp_path / "sda", [0, 1])
    other = tmp_path / "sda.blktrace.1"
    other.with_name(f"{other.name}.gz").write_bytes(gzip.compress(other.read_bytes()))
    other.unlink()

    (caution,) = with_weight(TraceOptions().read(str(tmp_path / "sda.blktrace.0")).notes, Weight.CAUTION)

    assert "sda.blktrace.1.gz" in caution.text

"""Convert block traces to CSV."""

import numpy as np

from allocenv.datasets.converters.common import Originals, to_csv

VSCSI_RECORD = np.dtype(
    [
        ("serial", "<u4"),
        ("size_bytes", "<u4"),
        ("segments", "<u4"),
        ("command", "<u2"),
        ("version", "<u2"),
        ("sector", "<u8"),
        ("time_us", "<u8"),
    ]
)
SCSI_OPERATIONS = {0x28: "R", 0x2A: "W"}  # the commands READ(10) and WRITE(10)
DISKSIM_OPERATIONS = {0: "W", 1: "R"}


def vscsi_trace(originals: Originals) -> list[bytes]:
    """Convert a version 1 VMware vscsi trace, shifting its timestamps to start at 0."""
    (content,) = originals.values()
    records = np.frombuffer(content, VSCSI_RECORD)

    times = records["time_us"] - records["time_us"][0]
    operations = [SCSI_OPERATIONS[command] for command in records["command"].tolist()]
    rows = zip(times, operations, records["sector"], records["size_bytes"], strict=True)
    return [to_csv("ts_us,op,offset_sector,size_bytes", rows)]


def disksim_trace(originals: Originals) -> list[bytes]:
    """Convert a trace in DiskSim's text format."""
    (content,) = originals.values()

    rows = []
    for line in content.decode().splitlines():
        time_ns, device, sector, n_sectors, operation = line.split()
        rows.append((time_ns, device, DISKSIM_OPERATIONS[int(operation)], sector, n_sectors))
    return [to_csv("ts_ns,device,op,offset_sector,size_sectors", rows)]


def arc_trace(originals: Originals) -> list[bytes]:
    """Convert a zstd-compressed trace from the ARC paper. Only the first two of its four columns are used."""
    import zstandard

    (content,) = originals.values()
    text = zstandard.ZstdDecompressor().decompressobj().decompress(content).decode()

    rows = (line.split()[:2] for line in text.splitlines())
    return [to_csv("start_block,num_blocks", rows)]

"""Convert block traces to CSV."""

import numpy as np

from allocenv.datasets.converters.common import Originals, to_csv
from allocenv.utils.files.compressed import decompress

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
HPL_RECORD = np.dtype(
    [
        ("record_bytes", ">u4"),
        ("version_and_type", ">u4"),
        ("seconds", ">u4"),
        ("microseconds", ">u4"),
        ("start_and_stop", ">u4", 2),
        ("size_bytes", ">u4"),
        ("block", ">u4"),  # of 256 bytes
        ("device", ">u4"),
        ("driver_and_cylinder", ">u4", 2),
        ("flags", ">u4"),
        ("info_and_queue_length", ">u4", 2),
    ]
)
HPL_READ_FLAG = 1
HPL_SECTORS_PER_DISK = 2**21  # 1 GiB, which is more than these disks hold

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


def hpl_trace(originals: Originals) -> list[bytes]:
    """Convert a version 4 SRT trace of HP Labs. Its disks follow each other, and its timestamps start at 0."""
    (content,) = originals.values()
    _, _, body = content.partition(b"\f")  # a form feed ends the header
    records = np.frombuffer(body, HPL_RECORD)

    times = records["seconds"].astype(np.int64) * 10**6 + records["microseconds"]
    operations = np.where(records["flags"] & HPL_READ_FLAG, "R", "W")
    disks = (records["device"] >> 8) & 0xFF
    sectors = records["block"] // 2 + HPL_SECTORS_PER_DISK * disks

    rows = zip(times - times[0], operations, sectors, records["size_bytes"], strict=True)
    return [to_csv("ts_us,op,offset_sector,size_bytes", rows)]


def arc_trace(originals: Originals) -> list[bytes]:
    """Convert a zstd-compressed trace from the ARC paper. Only the first two of its four columns are used."""
    (content,) = originals.values()
    text = decompress(content).decode()

    rows = (line.split()[:2] for line in text.splitlines())
    return [to_csv("start_block,num_blocks", rows)]

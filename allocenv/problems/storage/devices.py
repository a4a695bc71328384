"""Storage devices."""

import json
import math
import os
from dataclasses import asdict, dataclass, fields
from typing import NamedTuple

import numpy as np

from allocenv.core import Array
from allocenv.problems.storage.trace import Requests
from allocenv.utils.errors import InputError
from allocenv.utils.io import read_text, write_atomically

MEAN_SQRT_DISTANCE = 8 / 15  # E[sqrt|x - y|] of two uniformly random points of a unit interval


@dataclass(frozen=True)
class Device:
    """Storage device. Times are in microseconds for 4-KiB pages at queue depth 1."""

    name: str
    read_us: float  # one page
    write_us: float
    read_page_us: float  # each further page of the same I/O
    write_page_us: float
    seek_us: float = 0.0  # mean time of a random seek; 0: no moving head (SSD)
    track_us: float = 0.0  # seek to the next track
    rotation_us: float = 0.0  # mean rotational delay of an I/O that is not sequential
    gigabytes: float = 1000.0  # 10**9 bytes
    dwpd: float = math.inf  # drive writes per day under the vendor's warranty
    read_sigma: float = 0.0  # sigma of the lognormal factor, of mean 1, on the time of a read; 0: constant time
    write_sigma: float = 0.0

    def __post_init__(self) -> None:
        for name in ("read_us", "write_us", "gigabytes", "dwpd"):
            if not getattr(self, name) > 0:
                raise ValueError(f"Device {self.name}: expected {name} > 0, got {getattr(self, name)}.")
        for name in (
            "read_page_us",
            "write_page_us",
            "seek_us",
            "track_us",
            "rotation_us",
            "read_sigma",
            "write_sigma",
        ):
            if not 0 <= getattr(self, name) < math.inf:
                raise ValueError(f"Device {self.name}: expected {name} >= 0, got {getattr(self, name)}.")
        if self.track_us > self.seek_us:
            raise ValueError(f"Device {self.name}: expected track_us <= seek_us, got {self.track_us}.")

    @property
    def speed(self) -> str:
        """Return the mean times of a random page as text."""
        read, write = (us + self.seek_us + self.rotation_us for us in (self.read_us, self.write_us))
        return f"{read:,.0f} us" if read == write else f"{read:,.0f}/{write:,.0f} us (read/write)"


# Typical vendor figures for the devices in Sibyl (ISCA 2022, section 7). To model your own devices,
# fit them with `allocenv data fit-device`.
DEVICES = {
    "H": Device("H", 10, 10, 1.7, 2.05, gigabytes=375, dwpd=30),  # Intel Optane P4800X
    "M": Device("M", 37, 37, 7.3, 8.0, gigabytes=1920, dwpd=2),  # Intel D3-S4510, SATA TLC
    "L_SSD": Device("L_SSD", 150, 200, 7.9, 9.1, gigabytes=960, dwpd=0.3),  # ADATA SU630, no DRAM
    "L": Device("L", 100, 100, 19.5, 19.5, seek_us=8500, track_us=1000, rotation_us=4200),  # ST1000DM010
}


class Timing(NamedTuple):
    """Device parameters as arrays for kernels, fastest device first; times in microseconds."""

    first_page_us: Array  # [2, D]  read, write: one page
    next_page_us: Array  # [2, D]  each further page
    track_us: Array  # [D]
    full_seek_us: Array  # [D]  over the whole device, in `Rules` over the trace's span; 0: no moving head
    rotation_us: Array  # [D]
    sigma: Array  # [2, D]  sigma of the lognormal factor, of mean 1; 0: every I/O takes its expected time


def timing_of(devices: tuple[Device, ...]) -> Timing:
    """Return the kernel arrays of the devices."""

    def column(*values: float) -> Array:
        return np.array(values, np.float64)

    full = [d.track_us + (d.seek_us - d.track_us) / MEAN_SQRT_DISTANCE for d in devices]
    return Timing(
        first_page_us=np.array([[d.read_us for d in devices], [d.write_us for d in devices]]),
        next_page_us=np.array([[d.read_page_us for d in devices], [d.write_page_us for d in devices]]),
        track_us=column(*(d.track_us for d in devices)),
        full_seek_us=column(*full),
        rotation_us=column(*(d.rotation_us for d in devices)),
        sigma=np.array([[d.read_sigma for d in devices], [d.write_sigma for d in devices]], np.float64),
    )


def find_devices(text: str) -> tuple[Device, ...]:
    """Return the devices named in a text, fastest first, separated by `&` or `,`.

    Each is a name in `DEVICES` or a file written by `allocenv data fit-device`.

    Raises:
        ValueError: an unknown name, or fewer than 2 or more than 8 devices.
        InputError: a device file is invalid.
    """
    names = [name.strip() for name in text.replace(",", "&").split("&")]
    unknown = [name for name in names if name not in DEVICES and not name.endswith(".json")]
    if unknown:
        raise ValueError(f"Expected devices among {', '.join(DEVICES)}, or .json files; got {unknown[0]!r}.")
    if not 2 <= len(names) <= 8:
        raise ValueError(f"Expected 2 to 8 devices, got {len(names)}.")
    return tuple(DEVICES[name] if name in DEVICES else read_device(name) for name in names)


def read_device(path: str | os.PathLike[str]) -> Device:
    """Read a file written by `write_device`; fields with a default may be missing.

    Raises:
        InputError: the file is not JSON, a field is unknown or missing, or a value is invalid.
    """
    source = os.fspath(path)
    try:
        data = json.loads(read_text(source))
    except InputError:
        raise
    except (ValueError, RecursionError) as error:
        raise InputError(source, "content", str(error), "JSON of a device") from None
    if not isinstance(data, dict):
        raise InputError(source, "content", data, "an object with the fields of a device")
    names = [field.name for field in fields(Device)]
    for name, value in data.items():
        if name not in names:
            raise InputError(source, name, value, f"fields among {', '.join(names)}")
        number = isinstance(value, int | float) and not isinstance(value, bool)
        if (name == "name") != isinstance(value, str) or (name != "name" and not number):
            raise InputError(source, name, value, "a name" if name == "name" else "a number")
    try:
        return Device(**data)
    except (TypeError, ValueError) as error:
        raise InputError(source, "fields", str(error), "a device") from None


def idle_latency_us(x: Requests, timing: Timing, device: int) -> Array:
    """Return the time of each request on an idle device that holds its pages, without seeks: [T]."""
    op = x.is_write.astype(np.int64)
    latency: Array = timing.first_page_us[op, device] + (x.n_pages - 1) * timing.next_page_us[op, device]
    return latency


READ, WRITE = 0, 1


def write_device(device: Device, path: str | os.PathLike[str]) -> None:
    """Write the device as JSON, without infinite values."""
    known = {name: value for name, value in asdict(device).items() if value != math.inf}
    write_atomically(path, json.dumps(known, indent=1) + "\n")

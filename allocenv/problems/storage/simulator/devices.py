"""Storage devices: their latencies and endurance, the built-in models, and device files."""

import json
import math
import os
from collections.abc import Sequence
from dataclasses import asdict, dataclass, fields
from itertools import combinations
from typing import NamedTuple

import numpy as np

from allocenv.core import Array
from allocenv.jit import by_address
from allocenv.problems.storage.simulator.trace import Requests
from allocenv.utils.errors import InputError, UserError
from allocenv.utils.files.io import read_text, write_atomically

# Operations, which index the first axis of `Timing`'s arrays
READ = 0
WRITE = 1

MIN_DEVICES = 2
MAX_DEVICES = 8
MEAN_SQRT_DISTANCE = 8 / 15  # E[sqrt|x - y|] for two uniformly random points of the unit interval


@dataclass(frozen=True)
class Device:
    """A storage device. Times are in microseconds, for pages of 4 KiB at queue depth 1.

    Args:
        name: the name shown in tables.
        read_us: the time to read one page.
        write_us: the time to write one page.
        read_page_us: the time for each additional page of the same read.
        write_page_us: the time for each additional page of the same write.
        seek_us: the mean time of a random seek; 0 for a device without a moving head.
        track_us: the time to seek to the next track.
        rotation_us: the mean rotational delay of an I/O that is not sequential.
        gigabytes: the capacity, in 10**9 bytes.
        dwpd: the drive writes per day that the vendor's warranty allows.
        read_sigma: the sigma of the lognormal noise (with mean 1) that multiplies read times; 0 for no noise.
        write_sigma: the same for writes.
    """

    name: str
    read_us: float
    write_us: float
    read_page_us: float
    write_page_us: float
    seek_us: float = 0.0
    track_us: float = 0.0
    rotation_us: float = 0.0
    gigabytes: float = 1000.0
    dwpd: float = math.inf
    read_sigma: float = 0.0
    write_sigma: float = 0.0

    def __post_init__(self) -> None:
        parameters = asdict(self)
        del parameters["name"]

        for name in ("read_us", "write_us", "gigabytes", "dwpd"):
            value = parameters.pop(name)
            if not value > 0:
                raise UserError(f"Device {self.name}: expected {name} > 0, got {value}.")

        for name, value in parameters.items():
            if not 0 <= value < math.inf:
                raise UserError(f"Device {self.name}: expected {name} >= 0, got {value}.")

        if self.track_us > self.seek_us:
            raise UserError(f"Device {self.name}: expected track_us <= seek_us, got {self.track_us}.")

    @property
    def random_read_us(self) -> float:
        """The mean time to read one page at a random address."""
        return self.read_us + self.seek_us + self.rotation_us

    @property
    def random_write_us(self) -> float:
        """The mean time to write one page at a random address."""
        return self.write_us + self.seek_us + self.rotation_us


# Typical vendor specifications of the devices in Sibyl (ISCA 2022, section 7). To model your own devices, fit them with
# `allocenv data fit-device`.
DEVICES = {
    "H": Device("H", 10, 10, 1.7, 2.05, gigabytes=375, dwpd=30),  # Intel Optane P4800X
    "M": Device("M", 37, 37, 7.3, 8.0, gigabytes=1920, dwpd=2),  # Intel D3-S4510, SATA TLC
    "L_SSD": Device("L_SSD", 150, 200, 7.9, 9.1, gigabytes=960, dwpd=0.3),  # ADATA SU630, no DRAM
    "L": Device("L", 100, 100, 19.5, 19.5, seek_us=8500, track_us=1000, rotation_us=4200),  # ST1000DM010
}

KINDS = {"H": "an Optane SSD", "M": "a SATA SSD", "L_SSD": "a slow SSD", "L": "a hard disk"}


def describe_device(device: Device) -> str:
    """Return a device in words, such as `an Optane SSD (H)`."""
    return (
        f"{KINDS[device.name]} ({device.name})" if DEVICES.get(device.name) == device else f"the device {device.name}"
    )


@by_address
class Timing(NamedTuple):
    """The latencies of D devices as arrays, for kernels. The fastest device comes first."""

    first_page_us: Array  # [2, D]  the time for an I/O's first page, indexed by READ or WRITE
    next_page_us: Array  # [2, D]  each additional page of the same I/O
    track_us: Array  # [D]
    full_seek_us: Array  # [D]  a seek across the whole device (once compiled: across the trace); 0 for flash
    rotation_us: Array  # [D]
    sigma: Array  # [2, D]  the lognormal noise parameter; 0 if every I/O takes its expected time

    @classmethod
    def from_devices(cls, devices: tuple[Device, ...]) -> Timing:
        """Return the timing of the devices for pages of 4 KiB."""
        track_us = np.array([device.track_us for device in devices], np.float64)
        seek_us = np.array([device.seek_us for device in devices], np.float64)

        return cls(
            first_page_us=_by_operation([(device.read_us, device.write_us) for device in devices]),
            next_page_us=_by_operation([(device.read_page_us, device.write_page_us) for device in devices]),
            track_us=track_us,
            full_seek_us=track_us + (seek_us - track_us) / MEAN_SQRT_DISTANCE,
            rotation_us=np.array([device.rotation_us for device in devices], np.float64),
            sigma=_by_operation([(device.read_sigma, device.write_sigma) for device in devices]),
        )


def _by_operation(read_write_pairs: list[tuple[float, float]]) -> Array:
    """Return the devices' values for reads and writes as an array [2, D]."""
    return np.ascontiguousarray(np.array(read_write_pairs, np.float64).T)


def validate_order(devices: Sequence[Device]) -> None:
    """Raise UserError if a device comes before one that is faster at both reading and writing."""
    for first, second in combinations(devices, 2):
        if first.random_read_us > second.random_read_us and first.random_write_us > second.random_write_us:
            raise UserError(
                f"devices: expected the fastest first, but {first.name} comes before {second.name}, which is faster "
                f"({second.random_read_us:g} against {first.random_read_us:g} µs to read a page). Change their order."
            )


def idle_latency_us(requests: Requests, timing: Timing, device: int) -> Array:
    """Return the latency of each request on an idle device that holds its pages, without seeks: [T]."""
    op = requests.is_write.astype(np.int64)
    latency: Array = timing.first_page_us[op, device] + (requests.n_pages - 1) * timing.next_page_us[op, device]
    return latency


def find_devices(text: str) -> tuple[Device, ...]:
    """Look up devices by name. `text` lists them fastest first, separated by `&` or `,`.

    Each name is a key of `DEVICES`, or a file written by `allocenv data fit-device`.

    Raises:
        UserError: a name is unknown, or there are too few or too many devices.
        InputError: a device file is invalid.
    """
    names = [name.strip() for name in text.replace(",", "&").split("&")]
    for name in names:
        if name not in DEVICES and not name.endswith(".json"):
            raise UserError(f"Expected devices among {', '.join(DEVICES)}, or .json files; got {name!r}.")
    validate_device_count(len(names))

    return tuple(DEVICES[name] if name in DEVICES else read_device(name) for name in names)


def validate_device_count(n_devices: int) -> None:
    """Raise UserError unless a system can have this many devices."""
    if not MIN_DEVICES <= n_devices <= MAX_DEVICES:
        raise UserError(f"Expected {MIN_DEVICES} to {MAX_DEVICES} devices, got {n_devices}.")


def read_device(path: str | os.PathLike[str]) -> Device:
    """Read a file written by `write_device`. Fields with a default may be missing.

    Raises:
        InputError: the file is not JSON, a field is unknown or missing, or a value is invalid.
    """
    source = os.fspath(path)
    text = read_text(source)
    try:
        document = json.loads(text)
    except (ValueError, RecursionError) as error:
        raise InputError(source, "content", str(error), "a device in JSON format") from None

    if not isinstance(document, dict):
        raise InputError(source, "content", document, "an object with the fields of a device")
    for name, value in document.items():
        _validate_field(source, name, value)

    try:
        return Device(**document)
    except (TypeError, ValueError) as error:
        raise InputError(source, "fields", str(error), "a device") from None


def _validate_field(source: str, name: str, value: object) -> None:
    field_names = [field.name for field in fields(Device)]
    if name not in field_names:
        raise InputError(source, name, value, f"fields among {', '.join(field_names)}")

    if name == "name":
        if not isinstance(value, str):
            raise InputError(source, name, value, "a name")
    elif isinstance(value, bool) or not isinstance(value, int | float):
        raise InputError(source, name, value, "a number")


def write_device(device: Device, path: str | os.PathLike[str]) -> None:
    """Write the device as JSON. An unlimited `dwpd` is left out, because JSON has no infinity."""
    document = {name: value for name, value in asdict(device).items() if value != math.inf}
    write_atomically(path, json.dumps(document, indent=1) + "\n")

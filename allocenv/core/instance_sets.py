"""TODO."""

import re
from typing import (
    TYPE_CHECKING,
)

if TYPE_CHECKING:
    pass


INSTANCE_SEEDS = {
    "default": 500_000,
    "validation": 900_000,
}  # training draws by smaller ones, and chooses by the latter

_VERSIONED = re.compile(r"(.+)-v(\d+)")  # an instance set is called `t1`, or `t1-v1` where only that version will do


def bare_name(name: str, version: int) -> str:
    """Return the name without its version.

    Raises:
        ValueError: the name asks for a version that is not installed.
    """
    found = _VERSIONED.fullmatch(name)
    if found is None:
        return name
    if int(found[2]) != version:
        raise ValueError(f"Expected {found[1]}-v{version}, the version of this installation; got {name}.")
    return found[1]


def full_name(name: str, version: int) -> str:
    """Return the name with its version. Raises ValueError as `bare_name`."""
    return f"{bare_name(name, version)}-v{version}"

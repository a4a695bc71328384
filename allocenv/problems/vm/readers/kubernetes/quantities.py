"""Quantities such as `500m`, `1Gi`, `128974848`, `1e3` or `2k`, and their conversion to the units of a `Cluster`.

Sums are computed in billionths, the finest unit there is, and rounded once, so that a pod of three containers is not
rounded three times. Grammar: Kubernetes API reference, `resource.Quantity`.
"""

import re
from collections import Counter
from collections.abc import Mapping
from fractions import Fraction
from functools import lru_cache
from math import ceil

from allocenv.problems.vm.cluster.units import UNITS, exact_resource_name
from allocenv.problems.vm.readers.fields import Field

BILLION = 10**9
MIB = 2**20  # bytes

_DECIMAL_SUFFIXES = ("n", "u", "m", "", "k", "M", "G", "T", "P", "E")
_BINARY_SUFFIXES = ("Ki", "Mi", "Gi", "Ti", "Pi", "Ei")
_BILLIONTHS_BY_SUFFIX: dict[str, int] = {
    **{suffix: 1000**power for power, suffix in enumerate(_DECIMAL_SUFFIXES)},
    **{suffix: BILLION * 1024**power for power, suffix in enumerate(_BINARY_SUFFIXES, 1)},
}
_QUANTITY = re.compile(
    r"\+?(?P<number>[0-9]{1,40}\.?[0-9]{0,40}|\.[0-9]{1,40})"
    r"(?:(?P<exponent>[eE][+-]?[0-9]{1,2})|(?P<suffix>[KMGTPE]i|[numkMGTPE])?)"
)


def billionths(quantity: Field) -> int:
    """Return the quantity in billionths of its unit, rounded up.

    Raises:
        InputError: the value is not a quantity, or is negative.
    """
    text = str(quantity.value) if type(quantity.value) in (int, float) else quantity.text()
    amount = _parse_quantity(text)
    if amount is None:
        raise quantity.error("a quantity of at least 0 such as 500m, 1Gi or 2")
    return amount


def parse_resources(parent: Field, *keys: str) -> Counter[str]:
    """Return an object of quantities, such as `resources.requests`, in billionths."""
    return Counter({resource: billionths(quantity) for resource, quantity in parent.members(*keys).items()})


def is_measured_in_bytes(resource: str) -> bool:
    return resource in ("memory", "ephemeral-storage", "storage") or resource.startswith("hugepages-")


def to_stored_units(amounts: Counter[str], byte_steps: Mapping[str, int], *, round_up: bool) -> Counter[str]:
    """Convert billionths to millicores, MiB (memory, storage, huge pages) or whole units.

    Args:
        byte_steps: the resources that are not requested in whole MiB, each with a finer unit in bytes. They are
            returned twice: in that unit, and in MiB, rounded the other way so that the MiB never decide what fits.
        round_up: True for requests, False for capacities.
    """
    stored = Counter[str]()
    for resource, amount in amounts.items():
        if resource in byte_steps:
            step = byte_steps[resource]
            stored[resource] = divide(amount, BILLION * MIB, round_up=not round_up)
            stored[exact_resource_name(resource, step)] = divide(amount, BILLION * step, round_up=round_up)
        else:
            stored[resource] = divide(amount, _stored_unit(resource), round_up=round_up)
    return stored


def divide(amount: int, unit: int, *, round_up: bool) -> int:
    """Divide integers exactly; they may be too large for floats."""
    return -(-amount // unit) if round_up else amount // unit


def _stored_unit(resource: str) -> int:
    """Return the unit in which a `Cluster` stores the resource, in billionths."""
    if resource == "cpu":
        return BILLION // UNITS["cpu"]
    return BILLION * MIB if is_measured_in_bytes(resource) else BILLION


@lru_cache(maxsize=65536)
def _parse_quantity(text: str) -> int | None:
    match = _QUANTITY.fullmatch(text)
    if match is None:
        return None
    number, exponent, suffix = match.groups("")
    return ceil(Fraction(number + exponent) * _BILLIONTHS_BY_SUFFIX[suffix])

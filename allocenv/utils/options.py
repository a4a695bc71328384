"""Values of options that come from the command line or from Python, where nothing has checked them yet."""

import math
from collections.abc import Iterable

from allocenv.utils.errors import UserError


def repeated_option(value: str | Iterable[str] | None) -> tuple[str, ...]:
    """Return the values of a repeatable option. A string is one value, not a sequence of characters."""
    if value is None:
        return ()
    return (value,) if isinstance(value, str) else tuple(value)


def comma_separated(value: str | Iterable[str]) -> str:
    """Return a list in the form that the command line has for it, such as `H,M`."""
    return ",".join(repeated_option(value))


def validate_range(option: str, value: float | None, minimum: float, maximum: float = math.inf) -> None:
    """Raise UserError unless the value is None or lies between the limits, both included."""
    if value is not None and not minimum <= value <= maximum:
        expected = f"at least {minimum:g}" if maximum == math.inf else f"{minimum:g} to {maximum:g}"
        raise UserError(f"{option}: expected {expected}, got {value}.")

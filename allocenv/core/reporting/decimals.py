"""How many decimals an objective is shown with, whether it is a rate or a sum of thousands."""

import math
from collections.abc import Iterable

import numpy as np

SIGNIFICANT_DIGITS = 4  # of a typical value
MAX_DECIMALS = 8  # a number that needs more gets an exponent
NOISE = 1e-6  # as a share of the last digit shown; equal values can have such a margin, from rounding


def decimals_for(values: Iterable[float]) -> int:
    """Return the number of decimals that these values need in one table, for `format_number`."""
    sizes = [abs(value) for value in values if math.isfinite(value) and value != 0]
    n_whole_digits = math.floor(math.log10(np.median(sizes))) + 1 if sizes else 0
    if n_whole_digits == -1:  # rates on either side of 0.1 should look alike
        n_whole_digits = 0
    return max(SIGNIFICANT_DIGITS - n_whole_digits, 0)


def decimals_beside(values: Iterable[float], baseline: float) -> int:
    """Return the decimals for these values and a baseline, which keeps its digits even if they are far larger."""
    has_digits = math.isfinite(baseline) and baseline != 0
    return max(decimals_for(values), decimals_for([baseline]) if has_digits else 0)


def decimals_to_show(size: float, decimals: int) -> int:
    """Return at least these decimals, and enough that a number of this size does not look like zero."""
    return max(decimals, -math.floor(math.log10(abs(size)))) if size and math.isfinite(size) else decimals


def format_number(value: float, decimals: int, options: str = "") -> str:
    """Return a number with these decimals, or with an exponent if they are too many to read.

    The options are those of Python's `format`, such as "+" for a sign and "," to separate thousands.
    """
    notation = f".{decimals}f" if decimals <= MAX_DECIMALS else f".{SIGNIFICANT_DIGITS - 1}e"
    is_zero = float(format(value, notation)) == 0  # a tiny negative number would print as -0.0
    return format(0.0 if is_zero else value, options + notation)


def format_margin(margin: float, decimals: int) -> str:
    """Return a text such as `± 1.2`, which is never rounded down to zero; nothing for no width, or an infinite one."""
    last_digit = 10.0**-decimals
    return f"± {format_number(max(margin, last_digit), decimals)}" if NOISE * last_digit < margin < math.inf else ""

"""The process that compares answers with Math-Verify. It reads a JSON pair per line, and replies `true` or `false`.

It is run as a script, and imports nothing of allocenv, so that it starts quickly.
"""

import faulthandler
import json
import logging
import signal
import sys
from typing import Any

from latex2sympy2_extended import NormalizationConfig
from math_verify import LatexExtractionConfig, grader, parse, verify
from sympy import Float, MatrixBase, Rational, UnevaluatedExpr, simplify

DECIMALS = 15  # Math-Verify rounds to this many decimal places

# The relative difference up to which two numbers are equal
DECIMAL_TOLERANCE = 1e-14  # if one is written with decimals, and so may have been rounded
EXACT_TOLERANCE = 1e-60
DIGITS = 80  # with which differences are computed

ORPHAN_SECONDS = 6  # the parent enforces a shorter time limit; this one ends the process if the parent was killed

# Units are kept, or 5 m would equal 5 cm. Only LaTeX is parsed: the parser for plain expressions calls `eval`.
_NORMALIZATION = NormalizationConfig(
    basic_latex=True, units=False, malformed_operators=True, nits=True, boxed="all", equations=False
)
_EXTRACTION = [LatexExtractionConfig(boxed_match_priority=0, normalization_config=_NORMALIZATION)]

_equal_when_rounded = grader.sympy_numeric_eq


def _equal_in_value(first: Any, second: Any, *precision: int) -> bool:
    """Compare two expressions by their relative difference. Rounding alone makes all tiny numbers equal."""
    if not _equal_when_rounded(first, second, *precision):
        return False
    if isinstance(first, MatrixBase):  # its entries have come through this function
        return True

    is_percentage = first.has(UnevaluatedExpr) or second.has(UnevaluatedExpr)
    has_decimals = first.has(Float) or second.has(Float)
    if is_percentage and not has_decimals and first.is_Integer != second.is_Integer:  # 9% may be written as 9
        return True

    first = _exact(first)
    difference = first - _exact(second)
    if not (first.is_number and difference.is_number) or (difference.is_Rational and not has_decimals):
        return bool(simplify(difference) == 0)

    tolerance = DECIMAL_TOLERANCE if has_decimals else EXACT_TOLERANCE
    return bool(abs(difference.evalf(DIGITS)) <= tolerance * abs(first.evalf(DIGITS)))


def _exact(expression: Any) -> Any:
    """Return the value of an expression, with its decimals as fractions."""
    return expression.xreplace({number: Rational(str(number)) for number in expression.atoms(Float)}).doit()


def _parse(answer: str) -> Any:
    return parse(f"\\boxed{{{answer}}}", _EXTRACTION, extraction_mode="first_match", parsing_timeout=None)


def _are_equal(first: str, second: str) -> bool:
    """Compare in both directions, since Math-Verify treats its first argument as the reference."""
    pairs = [(_parse(first), _parse(second)), (_parse(second), _parse(first))]
    return any(verify(*pair, float_rounding=DECIMALS, timeout_seconds=None) for pair in pairs)


def _serve() -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Windows sends Ctrl-C to every process of a console
    logging.disable()
    grader.sympy_numeric_eq = _equal_in_value  # this reaches the numbers within tuples, sets and equations too
    replies = sys.stdout
    sys.stdout = sys.stderr  # the parser may print

    _are_equal("1", "x")  # the first call builds the grammar, which must not count towards a time limit
    print("true", file=replies, flush=True)
    for line in sys.stdin:
        # With its own time limits, Math-Verify finds no two answers equal on Windows.
        faulthandler.dump_traceback_later(ORPHAN_SECONDS, exit=True)
        print(json.dumps(_are_equal(*json.loads(line))), file=replies, flush=True)
        faulthandler.cancel_dump_traceback_later()


if __name__ == "__main__":
    _serve()

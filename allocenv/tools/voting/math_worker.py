"""The process that compares answers with Math-Verify. It reads a JSON pair per line, and replies `true` or `false`.

It is run as a script, and imports nothing of allocenv, so that it starts quickly.
"""

import json
import logging
import sys
from typing import Any

from latex2sympy2_extended import NormalizationConfig
from math_verify import LatexExtractionConfig, parse, verify

DECIMALS = 15  # the default of 6 makes all small numbers equal
ORPHAN_SECONDS = 60  # the parent enforces the time limit; this ends a comparison if the parent was killed

# Units are kept, or 5 m would equal 5 cm. Only LaTeX is parsed: the parser for plain expressions calls `eval`.
_NORMALIZATION = NormalizationConfig(
    basic_latex=True, units=False, malformed_operators=True, nits=True, boxed="all", equations=False
)
_EXTRACTION = [LatexExtractionConfig(boxed_match_priority=0, normalization_config=_NORMALIZATION)]


def _parse(answer: str) -> Any:
    return parse(f"\\boxed{{{answer}}}", _EXTRACTION, extraction_mode="first_match", parsing_timeout=ORPHAN_SECONDS)


def _are_equal(first: str, second: str) -> bool:
    """Compare in both directions, since Math-Verify treats its first argument as the reference."""
    pairs = [(_parse(first), _parse(second)), (_parse(second), _parse(first))]
    return any(verify(*pair, float_rounding=DECIMALS, timeout_seconds=ORPHAN_SECONDS) for pair in pairs)


def _serve() -> None:
    logging.disable()
    replies = sys.stdout
    sys.stdout = sys.stderr  # the parser may print

    _are_equal("1", "x")  # the first call builds the grammar, which must not count towards a time limit
    print("true", file=replies, flush=True)
    for line in sys.stdin:
        print(json.dumps(_are_equal(*json.loads(line))), file=replies, flush=True)


if __name__ == "__main__":
    _serve()

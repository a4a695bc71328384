"""The one hash of a Python file, and what the file imports. Comments, docstrings and spacing do not count.

Python's own parser would take seconds for all of allocenv, and its trees differ between versions.
"""

import re
import tokenize
from collections.abc import Iterator
from functools import lru_cache
from io import StringIO
from typing import NamedTuple

from allocenv.utils.hashing import checksum

_COMMENT_OR_STRING = re.compile(
    r"""
    \#[^\n]*
    | "{3} ((?:\\.|[^\\])*?) "{3}
    | '{3} ((?:\\.|[^\\])*?) '{3}
    | " ((?:\\.|[^"\\\n])*) "
    | ' ((?:\\.|[^'\\\n])*) '
    """,
    re.VERBOSE | re.DOTALL,
)
_STRING = "\0"  # stands for a string in the code, where this character cannot occur
_HASH_SIGN = "\1"  # stands for a # that begins no comment
_NESTED_QUOTE = re.compile(r"""\b(?:r?[ft]|[ft]r)(["'])(?:(?!\1).)*\{(?:(?!\1)[^}\n])*\1.*#""", re.IGNORECASE)
_DOCSTRINGS = (_STRING, "r" + _STRING)

_IMPORT = re.compile(r"(?:\bfrom\b\s*([\w.]+)\s+)?\bimport\b([^;]+)")
_ENTRY_POINT = re.compile(r"(allocenv\.[\w.]+):\w+")


class SourceCode(NamedTuple):
    """A summary of one file."""

    checksum: str
    imports: tuple[str, ...]  # each dotted name that an import statement may load; a relative one keeps its dots
    entry_points: tuple[str, ...]  # the modules of allocenv that the file names as `module:name`, as registries do


@lru_cache(maxsize=2048)
def scan(source: bytes) -> SourceCode:
    """Summarise the content of a file. It need not be valid Python."""
    if _STRING.encode() in source:  # a compiled extension
        return SourceCode(checksum(source), (), ())

    whole_text = source.decode("utf-8-sig", "surrogateescape").replace("\r\n", "\n")
    code, all_strings = _split_off_strings(_with_only_true_comments(whole_text))
    all_strings = [string.replace(_HASH_SIGN, "#") for string in all_strings]
    remaining_strings = iter(all_strings)

    lines = []
    strings = []
    imports: list[str] = []
    for line in _logical_lines(code):
        text = "".join(line.split())
        if text in _DOCSTRINGS:
            next(remaining_strings)
            continue

        lines.append(f"{len(line) - len(line.lstrip())} {text}")
        strings += [next(remaining_strings) for _ in range(text.count(_STRING))]
        if "import" in text:
            imports += _imported_names(line)

    entry_points = [match[1] for match in map(_ENTRY_POINT.fullmatch, strings) if match]
    return SourceCode(checksum(_STRING.join(["\n".join(lines), *strings])), tuple(imports), tuple(entry_points))


def _with_only_true_comments(source: str) -> str:
    """Replace each # outside comments if one may stand in a string within an f-string, as in `f"{"#" * n}"`."""
    if not any(_NESTED_QUOTE.search(line) for line in source.split("\n") if "#" in line and "{" in line):
        return source

    lines = source.replace("#", _HASH_SIGN).split("\n")
    try:
        for token in tokenize.generate_tokens(StringIO(source).readline):
            if token.type == tokenize.COMMENT:
                row, column = token.start
                lines[row - 1] = lines[row - 1][:column]
    except tokenize.TokenError, SyntaxError:
        return source
    return "\n".join(lines)


def _split_off_strings(source: str) -> tuple[str, list[str]]:
    """Return the code without comments and with `_STRING` for each string, and the contents of these strings."""
    strings = []

    def replacement(match: re.Match[str]) -> str:
        if match.lastindex is None:
            return ""
        strings.append(match[match.lastindex])
        return _STRING

    return _COMMENT_OR_STRING.sub(replacement, source), strings


def _logical_lines(code: str) -> Iterator[str]:
    """Yield the lines that are not blank, joined wherever brackets or a backslash continue them."""
    parts = []
    depth = 0
    for line in filter(str.strip, code.replace("\\\n", " ").split("\n")):
        parts.append(line)
        depth += sum(map(line.count, "([{")) - sum(map(line.count, ")]}"))
        if depth <= 0:
            yield " ".join(parts)
            parts = []
    yield from parts


def _imported_names(line: str) -> Iterator[str]:
    for module, clauses in _IMPORT.findall(line):
        prefix = module + "." if module.strip(".") else module
        yield from (prefix + name for name in re.findall(r"(?:^|,)[\s(]*([\w.*]+)", clauses))

"""Escaping of names, so that spreadsheets, charts and documents show them instead of interpreting them.

Names of machines, tasks, prompts and agents come from other people's files, and may hold any character.
"""

import csv
import io
import re
import unicodedata
from collections.abc import Iterable

from allocenv.utils.errors import printable

_FORMULA = re.compile(r"\s*[=+\-@]|[\t\r]")
_NUMBER = re.compile(r"[+-]?(\d+([.,]\d*)?|[.,]\d+)([eE][+-]?\d+)?")

# An underscore inside a word, as in most of our names, means nothing in Markdown. Neither do `p < 1` and `[0, 1]`.
_MARKDOWN_SYNTAX = re.compile(r"[\\`*|&$~]|<(?! )|(?<=\])\(|(?<![^\W_])_|_(?![^\W_])")
_MATH_SIGNS = "αβγδεϵζηθϑικλμνξπρσςτυφϕχψωΓΔΘΛΞΠΣΥΦΨΩ±↑↓←→≤≥≠≈∞ℓ∑∇"
_MATH_NAMES = (
    "alpha beta gamma delta varepsilon epsilon zeta eta theta vartheta iota kappa lambda mu nu xi pi rho sigma "
    "varsigma tau upsilon varphi phi chi psi omega Gamma Delta Theta Lambda Xi Pi Sigma Upsilon Phi Psi Omega "
    "pm uparrow downarrow leftarrow rightarrow leq geq neq approx infty ell sum nabla"
)
_LATEX_COMMANDS = {
    **{character: f"\\{character}" for character in "%&_#${}"},
    "\\": r"\textbackslash{}",
    "~": r"\textasciitilde{}",
    "^": r"\textasciicircum{}",
    "<": r"\textless{}",
    ">": r"\textgreater{}",
    "|": r"\textbar{}",
    # pdfLaTeX has these only as mathematics.
    **{sign: rf"$\{name}$" for sign, name in zip(_MATH_SIGNS, _MATH_NAMES.split(), strict=True)},
    **dict(zip("ΑΒΕΖΗΙΚΜΝΟΡΤΧο", "ABEZHIKMNOPTXo", strict=True)),
    **{sign: f"${{}}_{plain}$" for sign, plain in zip("₀₁₂₃₄₅₆₇₈₉₊₋", "0123456789+-", strict=True)},
    **{sign: f"${{}}^{plain}$" for sign, plain in zip("⁰¹²³⁴⁵⁶⁷⁸⁹⁺⁻", "0123456789+-", strict=True)},
    "\N{MINUS SIGN}": "$-$",
}
_KNOWN_TO_PDFLATEX = frozenset("µßæÆøØœŒłŁı°§£€–—‘’“”…†‡·×÷©®½¼¾")
_ACCENTS = frozenset("\u0300\u0301\u0302\u0303\u0304\u0306\u0307\u0308\u030a\u030b\u030c\u0327")


def spreadsheet_csv(rows: Iterable[Iterable[object]], separator: str = ",") -> str:
    """Return CSV text that is safe to open in a spreadsheet.

    A text that would be run as a formula gets a leading apostrophe (OWASP, "CSV Injection"). None is an empty cell.
    """
    lines = []
    for row in rows:
        line = io.StringIO()
        # Only this line ending makes every version of Python quote cells with either of its characters.
        csv.writer(line, delimiter=separator, lineterminator="\r\n").writerow(map(_spreadsheet_cell, row))
        lines.append(line.getvalue().removesuffix("\r\n") + "\n")
    return "".join(lines)


def encodable_text(text: str, encoding: str) -> str:
    """Return text with an escape for each character that the encoding lacks, as in redirected output on Windows."""
    return text.encode(encoding, "backslashreplace").decode(encoding)


def chart_text(name: str) -> str:
    """Return a name for matplotlib, which reads `$x$` as a formula and omits `_x` from legends."""
    text = printable(name).replace("$", r"\$")
    return f"\N{ZERO WIDTH SPACE}{text}" if text.startswith("_") else text


def markdown_text(name: str) -> str:
    """Return a name for a line or a table cell of Markdown."""
    return _MARKDOWN_SYNTAX.sub(r"\\\g<0>", printable(name))


def markdown_code(text: str) -> str:
    """Return text as inline code, between more backticks than it has in a row."""
    longest_run = max(map(len, re.findall("`+", text)), default=0)
    fence = "`" * (longest_run + 1)
    padding = " " if longest_run else ""
    return f"{fence}{padding}{printable(text)}{padding}{fence}"


def latex_text(name: str) -> str:
    """Return a name for a table cell of LaTeX."""
    characters = unicodedata.normalize("NFC", printable(name))
    text = "".join(_LATEX_COMMANDS.get(character, character) for character in characters)
    return "{}" + text if text.startswith(("[", "*")) else text  # the `\\` of the previous row would take these


def unknown_to_pdflatex(latex: str) -> str:
    """Return the characters in LaTeX code that pdfLaTeX cannot set without a further package, once each."""

    def is_known(character: str) -> bool:
        letter, *accents = unicodedata.normalize("NFD", character)
        is_latin = character < "\u0180" and letter.isascii() and _ACCENTS.issuperset(accents)
        return is_latin or character in _KNOWN_TO_PDFLATEX

    return "".join(character for character in dict.fromkeys(latex) if not is_known(character))


def _spreadsheet_cell(value: object) -> object:
    if not isinstance(value, str):
        return value

    text = value.replace("\0", r"\x00")  # many readers of CSV end a cell there
    return f"'{text}" if _FORMULA.match(text) and not _NUMBER.fullmatch(text) else text

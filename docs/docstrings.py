"""Turn the library's docstrings into Markdown."""

import re
from textwrap import dedent

_SECTION = re.compile(r"^(Args|Attributes|Raises|Returns|Yields):\n((?:(?: .*)?\n)*)", re.MULTILINE)
_ENTRY = re.compile(r"^([\w.*]+): ", re.MULTILINE)


def entries(docstring: str) -> dict[str, str]:
    """Return the description of each argument and attribute."""
    bodies = [body for title, body in _SECTION.findall(f"{docstring}\n") if title in ("Args", "Attributes")]
    return {name: text for body in bodies for name, text in _entries_of(body).items()}


def as_markdown(docstring: str) -> str:
    """Return a docstring with its sections as lists. Indented examples are code in Markdown as they are."""

    def section(match: re.Match[str]) -> str:
        title, body = match.groups()
        items = "\n".join(f"- `{name}`: {text}" for name, text in _entries_of(body).items())
        return f"{title}:\n\n{items}\n\n" if items else f"{title}: {' '.join(body.split())}\n\n"

    return _SECTION.sub(section, f"{docstring}\n").strip()


def table(headers: list[str], rows: list[list[str]]) -> str:
    """Return a table whose cells are Markdown already."""
    lines = [headers, ["---"] * len(headers), *rows]
    return "\n".join("| " + " | ".join(cell.replace("|", "\\|") for cell in line) + " |" for line in lines)


def _entries_of(body: str) -> dict[str, str]:
    _, *pieces = _ENTRY.split(dedent(body))  # names and descriptions alternate
    return {name: _unwrapped(text) for name, text in zip(pieces[::2], pieces[1::2], strict=True)}


def _unwrapped(text: str) -> str:
    """Join the lines of a description, apart from the items of a list within it."""
    return "\n  - ".join(" ".join(part.split()) for part in re.split(r"\n +- ", text))

"""TODO."""

from collections.abc import Iterable
from difflib import get_close_matches


def closest_name(name: str, known: Iterable[str], cutoff: float = 0.4) -> str:
    """Return the closest known name, whatever its case; an empty string if none is as similar as `cutoff` (0 to 1)."""
    plain = {each.casefold(): each for each in known}
    return plain.get(next(iter(get_close_matches(name.casefold(), list(plain), n=1, cutoff=cutoff)), ""), "")


def did_you_mean(name: str, known: Iterable[str]) -> str:
    """Return a suggestion to append to a sentence; empty if no known name is close."""
    near = closest_name(name, known)
    return f" (did you mean `{near}`?)" if near else ""


def parse_names(text: str, known: Iterable[str], option: str) -> tuple[str, ...]:
    """Return the names in a comma-separated text, each once, or all known names for `all`.

    Raises:
        ValueError: a name is unknown, or there is none; the message begins with `option`.
    """
    known = tuple(known)
    names = tuple(dict.fromkeys(name.strip() for name in text.split(",") if name.strip()))
    if names == ("all",):
        return known
    unknown = next((name for name in names if name not in known), None)
    if unknown is not None or not names:
        found = "none" if unknown is None else f"{unknown!r}{did_you_mean(unknown, known)}"
        raise ValueError(f"{option}: expected names among {', '.join(known)}, or all; got {found}.")
    return names

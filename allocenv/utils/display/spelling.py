"""Names in messages and tables: hints for misspelt ones, and short forms."""

from collections.abc import Iterable, Sequence
from difflib import get_close_matches

from allocenv.utils.errors import UserError


def closest_name(name: str, known: Iterable[str], cutoff: float = 0.4) -> str:
    """Return the closest known name, ignoring case, or an empty string if no similarity reaches `cutoff` (0 to 1)."""
    by_folded = {candidate.casefold(): candidate for candidate in known}
    matches = get_close_matches(name.casefold(), list(by_folded), n=1, cutoff=cutoff)
    return by_folded[matches[0]] if matches else ""


def spelt_out(initials: str, known: Iterable[str]) -> str:
    """Return the first known name with these initials, such as `learning_rate` for `lr`; or an empty string."""
    names = (name for name in known if "_" in name)
    return next((name for name in names if "".join(word[:1] for word in name.split("_")) == initials), "")


def did_you_mean(name: str, known: Iterable[str]) -> str:
    """Return a suggestion to append to a sentence; an empty string if no known name is close."""
    known = tuple(known)
    closest = spelt_out(name, known) or closest_name(name, known)
    return f" (did you mean `{closest}`?)" if closest else ""


def enumeration(names: Sequence[str]) -> str:
    """Return names as in `a, b and c`."""
    return names[0] if len(names) == 1 else f"{', '.join(names[:-1])} and {names[-1]}"


def parse_names(text: str, known: Iterable[str], option: str) -> tuple[str, ...]:
    """Return the unique names in a comma-separated list, or all known names for `all`.

    Raises:
        UserError: a name is unknown, or there is none. The message begins with `option`.
    """
    known = tuple(known)
    names = tuple(dict.fromkeys(name.strip() for name in text.split(",") if name.strip()))
    if names == ("all",):
        return known

    expected = f"{option}: expected names among {', '.join(known)}, or all"
    if not names:
        raise UserError(f"{expected}; got none.")
    for name in names:
        if name not in known:
            raise UserError(f"{expected}; got {name!r}{did_you_mean(name, known)}.")
    return names


def shortest_names(alternatives: Sequence[Sequence[str]]) -> list[str]:
    """Return for each entry the first of its names, such as `vm` and `vm-n_pms=20`, that tells it from the others."""
    chosen = []
    for names in alternatives:
        unique_names = (
            name for level, name in enumerate(names) if sum(other[level] == name for other in alternatives) == 1
        )
        chosen.append(next(unique_names, names[-1]))
    return chosen


def short_list(names: Sequence[str], max_names: int = 5) -> str:
    """Return the first names and the number of the others: `a, b, c and 4 more`."""
    name_list = ", ".join(names[:max_names])
    if len(names) <= max_names:
        return name_list
    return f"{name_list} and {len(names) - max_names} more"

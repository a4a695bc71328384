"""Names and versions of the fixed instance sets on which methods are evaluated.

A set is called `t1`, or `t1-v1` where only that version will do. A problem raises its version whenever the content of
a set changes, so that results of different versions are never confused.
"""

import re

# The sets of a problem that defines none. Training uses smaller seeds, so it never sees these instances.
INSTANCE_SEEDS = {"default": 500_000, "validation": 900_000}
INSTANCES_PER_SET = 20

_VERSIONED_NAME = re.compile(r"(?P<name>.+)-v(?P<version>\d+)")


def bare_name(name: str, version: int) -> str:
    """Return the name of a set without its version.

    Raises:
        ValueError: the name asks for another version than the installed one, `version`.
    """
    match = _VERSIONED_NAME.fullmatch(name)
    if match is None:
        return name

    if int(match["version"]) != version:
        raise ValueError(f"Expected {match['name']}-v{version}, the version of this installation; got {name}.")
    return match["name"]


def full_name(name: str, version: int) -> str:
    """Return the name of a set with its version. Raises ValueError as `bare_name` does."""
    return f"{bare_name(name, version)}-v{version}"

"""Names and versions of the fixed instance sets on which methods are evaluated.

A set is named `t1`, or `t1-v1` to require a specific version. A problem increments its version whenever the content
of a set changes, so that results from different versions are never confused.
"""

import re

from allocenv.utils.errors import UserError

# Default sets for problems that define none. Training uses smaller seeds, so it never sees these instances.
INSTANCE_SEEDS = {"default": 500_000, "validation": 900_000}
INSTANCES_PER_SET = 20

_VERSIONED_NAME = re.compile(r"(?P<name>.+)-v(?P<version>\d+)")


def bare_name(name: str, version: int) -> str:
    """Return the name of a set without its version.

    Raises:
        ValueError: the name specifies a version other than the installed `version`.
    """
    match = _VERSIONED_NAME.fullmatch(name)
    if match is None:
        return name

    if int(match["version"]) != version:
        raise UserError(f"Expected {match['name']}-v{version}, the version of this installation; got {name}.")
    return match["name"]


def full_name(name: str, version: int) -> str:
    """Return the name of a set with its version. Raises ValueError as `bare_name` does."""
    return f"{bare_name(name, version)}-v{version}"

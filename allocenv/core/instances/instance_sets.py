"""Names and versions of the fixed instance sets on which methods are evaluated.

Every problem has the sets `validation` and `test`. A set is named `t1`, or `t1-v1` to require a specific version. A
problem increments its version whenever the content of a set changes, so that results from different versions are never
confused.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from itertools import islice

import numpy as np

from allocenv.core.types import Instance
from allocenv.utils.display.spelling import did_you_mean
from allocenv.utils.errors import UserError
from allocenv.utils.files.io import missing_file
from allocenv.utils.hashing import fingerprint

TEST = "test"  # held out: used for neither training, tuning nor the choice of a checkpoint
VALIDATION = "validation"
GIVEN_SET = "given"  # the set name for instances passed as objects

# Training uses smaller seeds, so it never sees these instances.
TEST_SEED = 500_000
VALIDATION_SEED = 900_000
INSTANCES_PER_SET = 20

#: The descriptions of the two sets, for problems that sample them as `Problem.instance_set` does.
SAMPLED_SETS = {
    TEST: f"{INSTANCES_PER_SET} held-out instances, sampled with the problem's parameters; or all those of `source`",
    VALIDATION: f"{INSTANCES_PER_SET} others, for tuning; training chooses its best checkpoint on such instances",
}

_VERSIONED_NAME = re.compile(r"(?P<name>.+)-v(?P<version>\d+)")


class GeneratedSet(Iterator[tuple[str, Instance]]):
    """The labelled members of a set that a generator makes, so that an evaluation can ask for more of them.

    Args:
        first: a function that returns the first n members, or fewer if there are not so many different ones.
        size: the number of members that the set has unless more are asked for.
    """

    def __init__(self, first: Callable[[int], Iterable[tuple[str, Instance]]], size: int) -> None:
        self.first = first
        self.size = size
        self._members = iter(first(size))

    def __next__(self) -> tuple[str, Instance]:
        return next(self._members)


def take(members: Iterable[tuple[str, Instance]], limit: int | None) -> tuple[list[tuple[str, Instance]], bool]:
    """Return a set's first `limit` members, by default its usual ones, and whether a higher limit would give more."""
    if isinstance(members, GeneratedSet):
        limit = limit or members.size
        if limit >= members.size:
            taken = list(members.first(limit))
            return taken, len(taken) == limit

    remaining = iter(members)
    return list(islice(remaining, limit)), next(remaining, None) is not None


def sample_set(
    name: str, sample: Callable[[np.random.Generator], Instance], seed: int, size: int = INSTANCES_PER_SET
) -> GeneratedSet:
    """Return the set whose i-th member is sampled with the seed `[seed, i]`."""

    def first(n_members: int) -> Iterator[tuple[str, Instance]]:
        return label_distinct(name, (sample(np.random.default_rng([seed, index])) for index in range(n_members)))

    return GeneratedSet(first, size)


def label_distinct(name: str, instances: Iterable[Instance]) -> Iterator[tuple[str, Instance]]:
    """Yield each instance with a label, but only once: duplicates would overstate the size of the sample."""
    fingerprints = set()
    for index, instance in enumerate(instances):
        instance_fingerprint = fingerprint(instance)
        if instance_fingerprint not in fingerprints:
            fingerprints.add(instance_fingerprint)
            yield f"{name}-{index}", instance


def unknown_set(name: str, known: Iterable[str]) -> UserError:
    """Return the error for a name that is neither a set nor a file."""
    known = list(known)
    return missing_file(name, f", nor an instance set{did_you_mean(name, known)}. The sets: {', '.join(known)}")


def bare_name(name: str, version: int) -> str:
    """Return the name of a set without its version.

    Raises:
        UserError: the name specifies a version other than the installed `version`.
    """
    match = _VERSIONED_NAME.fullmatch(name)
    if match is None:
        return name

    if int(match["version"]) != version:
        raise UserError(f"Expected {match['name']}-v{version}, the version of this installation; got {name}.")
    return match["name"]


def full_name(name: str, version: int) -> str:
    """Return the name of a set with its version. Raises UserError as `bare_name` does."""
    return f"{bare_name(name, version)}-v{version}"

"""Limits on the size of an input. Each is checked before the memory is taken, and listed in docs/reference/files.md."""

from typing import NamedTuple

from allocenv.utils.errors import InputError


class Limit(NamedTuple):
    """The largest amount of something that an input may have."""

    maximum: int
    unit: str
    remedy: str  # what most likely helps


FILE_BYTES = Limit(2**30, "bytes", "Check that it is the right file, or leave out what is not needed")
TABLE_ROWS = Limit(10_000_000, "rows", "Use a part of the data, or split a log into several files in one folder")
MISSION_PLACES = Limit(
    12_000, "tasks and entities", "Each pair of them needs a travel time, so plan one day or one region at a time"
)
MISSION_RECORDS = Limit(200_000, "tasks and entities", "Split them into several missions")
TRACE_PAGES = Limit(2**28, "distinct pages", "Check the unit of the sizes, or use a part of the trace")
TRACE_ACCESSES = Limit(2**30, "page accesses", "Check the unit of the sizes, or use a part of the trace")

GENERATED_MACHINES = Limit(100_000, "machines", "Ask for fewer")
GENERATED_REQUESTS = Limit(50_000_000, "requests", "Ask for fewer requests or hours")
GENERATED_ROWS = TABLE_ROWS._replace(remedy="Ask for fewer")


def validate_size(source: str, size: int, limit: Limit, is_partial: bool = False) -> None:
    """Raise InputError if a size exceeds its limit. The message names both, and the likely remedy.

    Args:
        source: the file or the option that the size comes from.
        size: in the limit's unit.
        limit: the limit.
        is_partial: whether counting has stopped before the end of the input.
    """
    if size > limit.maximum:
        found = f"{'at least ' if is_partial else ''}{size:,} {limit.unit}"
        raise InputError.saying(source, f"{found} exceed the limit of {limit.maximum:,}. {limit.remedy}")

"""Detection of traces that log each request several times: when it is issued, and again when it completes.

Counted twice, every page would look worth caching.
"""

import re
from collections import defaultdict
from collections.abc import Sequence

from allocenv.problems.storage.readers.columns import SKIPPED, parse_columns
from allocenv.problems.storage.readers.sampling import read_sample
from allocenv.utils.display.shell import command_line
from allocenv.utils.notes import Note, Weight

# The names of events, as in blkparse's `D` and the kernel's `block:block_rq_issue:`
ISSUE_EVENT = re.compile(r"d|(.*_)?(issued?|dispatch(ed)?|submit(ted)?|start(ed)?|begin):?", re.IGNORECASE)
COMPLETION_EVENT = re.compile(r"c|(.*_)?(completed?|completion|done|end(ed)?|finish(ed)?):?", re.IGNORECASE)

# Without such names, a column of events is suspected if it has few values, and most requests occur with several.
MAX_EVENT_KINDS = 8
MIN_REQUESTS = 5
MIN_REPEATED_FRACTION = 0.75


def without_repeated_rows(path: str, description: str) -> tuple[str, list[Note]]:
    """Return a column description that counts each request once, and a note if anything repeats.

    If a skipped column tells issued from completed requests, it becomes `only:ISSUED`. If its values are unknown, the
    description stays as it is, and the note is a caution.
    """
    roles = parse_columns(description).roles
    if "only" in roles:
        return description, []

    offset_column = roles.index("offset")
    rows = read_sample(path, [offset_column, roles.index("size")]).rows
    rows = [row for row in rows if len(row) > offset_column]

    for column in range(min(map(len, rows), default=0)):
        if column < len(roles) and roles[column] != SKIPPED:
            continue

        events = list(dict.fromkeys(row[column] for row in rows))
        issue_event = next(filter(ISSUE_EVENT.fullmatch, events), None)
        if issue_event is not None and any(map(COMPLETION_EVENT.fullmatch, events)):
            filtered = _with_filter(description, column, issue_event)
            text = f"Requests are logged when issued and when completed, so each is counted once: {filtered}."
            return filtered, [Note(text, Weight.SETTING)]

        if len(events) <= MAX_EVENT_KINDS and _tells_repeats_apart(rows, column, offset_column):
            filtered = _with_filter(description, column, events[0])
            text = (
                f"most requests appear with several values of column {column + 1} ({', '.join(events)}). If these are "
                f"events of one request, count it once: --columns {command_line(filtered)}"
            )
            return description, [Note(text, Weight.CAUTION)]
    return description, []


def _tells_repeats_apart(rows: Sequence[Sequence[str]], column: int, offset_column: int) -> bool:
    """Return whether most offsets occur with several values of the column, and equally often with each."""
    events_by_offset = defaultdict[str, list[str]](list)
    for row in rows:
        events_by_offset[row[offset_column]].append(row[column])

    n_repeated = 0
    for events in events_by_offset.values():
        counts = [events.count(event) for event in set(events)]
        n_repeated += len(counts) > 1 and min(counts) == max(counts)
    return n_repeated >= max(MIN_REQUESTS, MIN_REPEATED_FRACTION * len(events_by_offset))


def _with_filter(description: str, column: int, value: str) -> str:
    entries = description.split(",")
    entries += [SKIPPED] * (column + 1 - len(entries))
    entries[column] = f"only:{value}"
    return ",".join(entries)

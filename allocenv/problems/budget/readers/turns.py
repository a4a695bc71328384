"""Rollouts of several turns, for which verl writes one line per turn. Each rollout must count only once.

Source: https://github.com/verl-project/verl/pull/6227
"""

import re
from collections import defaultdict
from collections.abc import Mapping
from heapq import merge
from operator import itemgetter

from allocenv.problems.budget.readers.columns import PROMPT_TEXT_COLUMNS, VERL_ID_COLUMN
from allocenv.utils.files.columns import Table
from allocenv.utils.files.records import Records, to_tables

_TURN_ID = re.compile(r"(?P<prompt>[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12})_(?P<rollout>[0-9]+)_(?P<turn>[0-9]+)")

type _Line = tuple[int, Mapping[str, object]]


def with_turns_joined(tables: list[Table], tokens_column: str) -> list[Table]:
    """Return the tables of a file with one row for each rollout. Rows without verl's kind of `uid` stay as they are."""
    ids = (str(cell) for table in tables for cell in table.column(VERL_ID_COLUMN).values)
    if not any(map(_TURN_ID.fullmatch, ids)):
        return tables

    lines = merge(*(table.records() for table in tables), key=itemgetter(0))
    return to_tables(tables[0].source, _rollouts(lines, tokens_column), fields=())


def _rollouts(lines: Records, tokens_column: str) -> Records:
    turns_by_rollout: defaultdict[tuple[str, str, str], dict[int, _Line]] = defaultdict(dict)
    for line, cells in lines:
        if match := _TURN_ID.fullmatch(str(cells.get(VERL_ID_COLUMN))):
            rollout = (str(cells.get("step")), match["prompt"], match["rollout"])
            turns_by_rollout[rollout][int(match["turn"])] = line, cells
        else:
            yield line, cells

    for (_, prompt, _), turns in turns_by_rollout.items():
        line, _ = turns[max(turns)]
        yield line, _joined([turns[turn][1] for turn in sorted(turns)], tokens_column) | {VERL_ID_COLUMN: prompt}


def _joined(turns: list[Mapping[str, object]], tokens_column: str) -> dict[str, object]:
    """Return the prompt of the first turn, the outcome of the last, and the tokens of all."""
    first, last = turns[0], turns[-1]
    cells = {**last, **{column: first[column] for column in PROMPT_TEXT_COLUMNS if column in first}}

    tokens = [str(turn.get(tokens_column)) for turn in turns]
    if all(count.isdecimal() for count in tokens):
        cells[tokens_column] = sum(map(int, tokens))
    return cells

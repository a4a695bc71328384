"""Rollouts of several turns, for which verl writes one line per turn. Each rollout must count only once.

Source: https://github.com/verl-project/verl/pull/6227
"""

import re
from collections import defaultdict
from collections.abc import Mapping
from typing import TypeAlias

from allocenv.problems.budget.readers.columns import PROMPT_TEXT_COLUMNS
from allocenv.problems.budget.readers.formats import Lines

ID_COLUMN = "uid"
_TURN_ID = re.compile(r"(?P<prompt>[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12})_(?P<rollout>[0-9]+)_(?P<turn>[0-9]+)")

_Line: TypeAlias = tuple[int, Mapping[str, object]]


def with_turns_joined(lines: Lines, tokens_column: str) -> Lines:
    """Yield one line for each rollout of a file. Lines without verl's kind of `uid` pass unchanged."""
    turns_by_rollout: defaultdict[tuple[str, str, str], dict[int, _Line]] = defaultdict(dict)
    for line, cells in lines:
        if match := _TURN_ID.fullmatch(str(cells.get(ID_COLUMN))):
            rollout = (str(cells.get("step")), match["prompt"], match["rollout"])
            turns_by_rollout[rollout][int(match["turn"])] = line, cells
        else:
            yield line, cells

    for (_, prompt, _), turns in turns_by_rollout.items():
        line, _ = turns[max(turns)]
        yield line, _joined([turns[turn][1] for turn in sorted(turns)], tokens_column) | {ID_COLUMN: prompt}


def _joined(turns: list[Mapping[str, object]], tokens_column: str) -> dict[str, object]:
    """Return the prompt of the first turn, the outcome of the last, and the tokens of all."""
    first, last = turns[0], turns[-1]
    cells = {**last, **{column: first[column] for column in PROMPT_TEXT_COLUMNS if column in first}}

    tokens = [str(turn.get(tokens_column)) for turn in turns]
    if all(count.isdecimal() for count in tokens):
        cells[tokens_column] = sum(map(int, tokens))
    return cells

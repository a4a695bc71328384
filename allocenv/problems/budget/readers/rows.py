"""The rows of a rollout log as arrays, and the validation of their fields.

Axes: R rows.
"""

import json
import math
from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.problems.budget.readers.columns import LogHeader, correctness_columns
from allocenv.problems.budget.readers.questions import DETAIL_COLUMNS, Details, QuestionFields
from allocenv.utils.display.shell import command_line
from allocenv.utils.errors import InputError
from allocenv.utils.files.columns import EMPTY_CELLS, Column, Table, distinct_rows, to_number, truth_value
from allocenv.utils.files.numbers import plain_number

MAX_MAGNITUDE = 10**12  # the largest absolute value accepted in any field
PASS_RATE_TOLERANCE = 0.005  # pass rates have at least two decimals


class LogRows(NamedTuple):
    """The rows of a log. All arrays are [R]."""

    question: LongArray  # an index into the log's questions
    step: Array  # 0 if the log has no steps
    is_group: BoolArray  # whether the row describes a whole group, rather than one rollout
    outcome: Array  # a group's correct rollouts, or a rollout's reward; NaN if it has none
    rollouts: LongArray
    tokens: Array  # NaN if the row has none
    response: LongArray  # see `response_keys`

    @classmethod
    def concatenate(cls, parts: Sequence[LogRows]) -> LogRows:
        """Join the rows of several tables or files."""
        return cls._make(map(np.concatenate, zip(*parts, strict=True)))

    def select(self, index: BoolArray | LongArray) -> LogRows:
        """Return the rows that a mask or an array of indices selects."""
        return LogRows._make(array[index] for array in self)


def read_questions(table: Table, header: LogHeader) -> tuple[list[QuestionFields], LongArray, LongArray]:
    """Return the questions of a table, of which some may be equal; the first row of each; and each row's, [R]."""
    name_column = header.column_of["prompt_id"]
    names = table.column(name_column).map(_question_name)
    table.validate(name_column, names.is_filled(), "text, or a list of chat messages")

    # Each data set may count its ids from 0, so the source is one of the details.
    detail_names = dict.fromkeys([*DETAIL_COLUMNS, header.column_of.get("source")])
    details = {name: table.columns[name] for name in filter(None, detail_names) if name in table.columns}
    first_rows, index = distinct_rows(names.codes, *(column.codes for column in details.values()))

    firsts = table.select(first_rows)
    pairs: list[Details] = [()] * len(firsts)
    for name in details:
        cells = firsts.columns[name].tolist()
        pairs = [
            earlier if cell in EMPTY_CELLS else (*earlier, (name, repr(cell)))
            for earlier, cell in zip(pairs, cells, strict=True)
        ]
    return (
        list(map(QuestionFields, Column(names.values, names.codes[first_rows]).tolist(), pairs, strict=True)),
        first_rows,
        index,
    )


def read_numbers(table: Table, column: str | None, minimum: int, maximum: int, is_read: BoolArray) -> Array:
    """Return the numbers of a column, [R], or NaN where they are not to be read. Raises InputError."""
    if not is_read.any():
        return np.full(len(table), np.nan)

    numbers = table.column(column).numbers()
    is_valid = (minimum <= numbers) & (numbers <= maximum)
    table.validate(column or "", is_valid | ~is_read, f"a number from {minimum} to {maximum}")
    return np.where(is_read, numbers, np.nan)


def read_counts(table: Table, column: str | None, is_read: BoolArray) -> Array:
    """Like `read_numbers`, for non-negative integers."""
    counts = read_numbers(table, column, 0, MAX_MAGNITUDE, is_read)
    table.validate(column or "", (counts == np.rint(counts)) | ~is_read, f"a whole number from 0 to {MAX_MAGNITUDE}")
    return counts


def read_groups(table: Table, header: LogHeader) -> tuple[Array, Array]:
    """Return the correct and the total rollouts, both [R], of a table whose rows describe whole groups."""
    n_rollouts = read_counts(table, header.column_of["rollouts"], np.ones(len(table), np.bool_))
    name = header.column_of.get("correct") or header.column_of["pass_rate"]
    column = table.column(name)
    is_read = (n_rollouts > 0) | column.is_filled()

    if "pass_rate" in header.column_of:
        n_correct = n_rollouts * read_numbers(table, name, 0, 1, is_read)
        nearest = np.rint(n_correct)
        n_correct = np.where(np.abs(n_correct - nearest) <= PASS_RATE_TOLERANCE * n_rollouts, nearest, n_correct)
    else:
        n_correct = np.where(n_rollouts == 1, column.numbers(_reward), column.numbers())
        is_invalid = is_read & ~((n_correct >= 0) & (n_correct <= n_rollouts))
        if is_invalid.any():
            row = int(is_invalid.argmax())
            raise table.error(row, name, f"a number from 0 to {n_rollouts[row]:.0f} (the rollouts of this line)")
    return np.where(is_read, n_correct, 0.0), n_rollouts


def read_rewards(table: Table, header: LogHeader) -> Array:
    """Return the rewards, [R], of a table whose rows describe single rollouts; NaN for a rollout without one."""
    if header.reward_terms:
        return _sum_of_terms(table, header)
    if "reward" in header.column_of:
        return _rewards_in(table, header.column_of["reward"])

    rewards = _rewards_in(table, header.column_of["correct"])
    expected = "true or false for one rollout, or a rollouts column with the group size"
    table.validate(header.column_of["correct"], np.isnan(rewards) | (rewards == 0) | (rewards == 1), expected)
    return rewards


def validate_reward_is_correctness(table: Table, header: LogHeader, rewards: Array) -> None:
    """Raise InputError if a column of correctness tells the rollouts apart in another way than their rewards [R] do.

    The reward then includes something else, such as a term for the format, and only the user knows which to go by.
    """
    for name in correctness_columns(header):
        correctness = table.columns[name].convert(_correctness_in, np.float64)
        is_known = ~np.isnan(correctness) & ~np.isnan(rewards)
        if not np.array_equal(_levels(correctness[is_known]), _levels(rewards[is_known])):
            reward = header.column_of["reward"]
            options = [command_line(f"reward={column}") for column in (name, reward)]
            statement = f"the columns {reward} and {name} disagree, so the reward may include length or format"
            advice = f"To go by correctness, pass --columns {options[0]}; to go by the reward, --columns {options[1]}"
            raise InputError.saying(table.source, f"{statement}. {advice}", field="reward")


def _correctness_in(cell: object) -> float:
    truth = truth_value(cell)
    return to_number(plain_number(str(cell))) if truth is None else float(truth)


def _levels(numbers: Array) -> LongArray:
    """Return the rank of each number among the distinct ones, so that 0 and 1 equal -1 and 1."""
    return np.unique(numbers, return_inverse=True)[1]


def _sum_of_terms(table: Table, header: LogHeader) -> Array:
    """Return the sum of the reward functions that have scored each rollout, or NaN if none has."""
    terms = {column: _rewards_in(table, column) for column in header.reward_terms}
    n_terms = np.sum([~np.isnan(rewards) for rewards in terms.values()], axis=0)

    # The log holds neither the weights of the functions, nor which of them measure correctness.
    if header.is_one_term_per_line and (n_terms > 1).any():
        row = int(np.argmax(n_terms > 1))
        columns = [column for column, rewards in terms.items() if not np.isnan(rewards[row])]
        found = f"line {table.lines[row]} has several rewards: {', '.join(columns)}"
        advice = "Name the one for correctness with --columns reward=NAME, or reward=A+B if each task has its own"
        raise InputError.saying(table.source, f"{found}. {advice}", field="reward")
    return np.where(n_terms > 0, sum(map(np.nan_to_num, terms.values())), np.nan)


def _rewards_in(table: Table, column: str) -> Array:
    rewards = table.column(column).numbers(_reward)
    table.validate(column, ~(np.abs(rewards) > MAX_MAGNITUDE), f"a number from {-MAX_MAGNITUDE} to {MAX_MAGNITUDE}")
    return rewards


def _reward(cell: object) -> float:
    """Return the reward in a cell: NaN if there is none, and infinity if the cell is invalid."""
    number = to_number(cell)
    if not math.isnan(number) or cell in EMPTY_CELLS or str(cell).lower() == "nan":
        return number

    is_correct = truth_value(cell)
    return math.inf if is_correct is None else float(is_correct)


def _question_name(cell: object) -> str:
    """Return a prompt's id, its whole text, or its chat messages as JSON; empty if the cell is none of these."""
    if type(cell) is int:
        return str(cell)
    if isinstance(cell, list) and cell and all(isinstance(message, dict) for message in cell):
        cell = json.dumps(_without_nulls(cell), ensure_ascii=False, sort_keys=True, default=str)
    if not isinstance(cell, str):
        return ""

    # JSON may hold half of a surrogate pair, which could not be written to any file.
    return cell if cell.isascii() else cell.encode(errors="replace").decode()


def _without_nulls(value: object) -> object:
    """Return messages without their null fields. Parquet gives each message the fields of all others in its file."""
    if isinstance(value, list):
        return [_without_nulls(item) for item in value]
    if isinstance(value, dict):
        return {key: _without_nulls(item) for key, item in value.items() if item is not None}
    return value

"""Matching the columns of a rollout log to the fields of a history.

A "field" is one of our names, such as `reward`. A "column" is a name in the file, such as `score`.
"""

import re
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from allocenv.problems.budget.readers.questions import DETAIL_COLUMNS
from allocenv.utils.display.shell import command_line
from allocenv.utils.errors import InputError, one_line
from allocenv.utils.files.columns import Table
from allocenv.utils.files.graders import RESPONSE_COLUMNS
from allocenv.utils.files.records import validate_not_nested
from allocenv.utils.notes import Note, Weight

OUTCOME_FIELDS = ("correct", "pass_rate", "rollouts", "reward")
FIELDS = ("prompt_id", *OUTCOME_FIELDS, "step", "tokens", "source")
VALID_OUTCOME_SETS = ({"correct", "rollouts"}, {"pass_rate", "rollouts"}, {"reward"}, {"correct"})
COLUMNS_EXAMPLE = "prompt_id=uid,reward=accuracy"
COLUMNS_TEMPLATE = (
    "If a line is one rollout, pass --columns prompt_id=NAME,reward=NAME. If it is a group, pass --columns "
    "prompt_id=NAME,correct=NAME,rollouts=NAME, or pass_rate=NAME in place of correct"
)
MAX_LISTED_CHARACTERS = 350
TERM_SEPARATOR = "+"  # as in `--columns reward=math+code`

# Column names in trainer logs
PROMPT_TEXT_COLUMNS = ("prompt", "input")  # used by TRL and verl, respectively
VERL_SOURCE_COLUMN = "data_source"
VERL_ID_COLUMN = "uid"
VERL_REWARD_COLUMN = "score"
VERL_ACCURACY_COLUMN = "acc"  # correctness alone, without any penalties
TRL_COLUMNS = ("step", "prompt", "completion", "advantage")  # its other columns are the reward functions

CORRECTNESS_PATTERN = re.compile(
    "accura|(?<![a-z])acc(?![a-z])|correct(?![ _-]?(answer|solution))|success|solved|passed", re.IGNORECASE
)


class LogHeader(NamedTuple):
    """The columns of a table, and their mapping to fields. JSON lines may differ in their columns."""

    columns: list[str]
    column_of: dict[str, str]  # field -> column
    reward_terms: tuple[str, ...] = ()  # the columns whose sum is the reward, in place of a single column
    is_one_term_per_line: bool = False  # if the user has not asked for the sum, a line may fill only one of them

    @property
    def numeric_columns(self) -> list[str]:
        """The columns from which numbers are read."""
        columns = [column for field, column in self.column_of.items() if field not in ("prompt_id", "source")]
        return [*columns, *self.reward_terms]


def known_columns(overrides: Mapping[str, str]) -> list[str]:
    """Return the names of all columns that may be read, given the field-to-column mapping from `--columns`."""
    trainer_columns = [*PROMPT_TEXT_COLUMNS, *TRL_COLUMNS, VERL_REWARD_COLUMN, VERL_ACCURACY_COLUMN, VERL_ID_COLUMN]
    named_columns = [*overrides.values(), *overrides.get("reward", "").split(TERM_SEPARATOR)]
    return [*FIELDS, *trainer_columns, *DETAIL_COLUMNS, *RESPONSE_COLUMNS, *filter(None, named_columns)]


def match_columns(table: Table, overrides: Mapping[str, str]) -> LogHeader:
    """Decide which column each field is read from, given the field-to-column mapping from `--columns`.

    Raises:
        InputError: the columns do not give a prompt id and one of the VALID_OUTCOME_SETS.
    """
    source, line, columns = table.source, table.lines[0], list(table.columns)
    location = f"line {line}, columns"
    reward_terms = _named_reward_terms(columns, overrides)
    named_columns = [column for field, column in overrides.items() if field != "reward" or not reward_terms]
    for column in (*named_columns, *reward_terms):
        if column not in columns:
            validate_not_nested(table)
            expected = f"{column}, which --columns names (a run keeps its own columns, unless you give others)"
            raise InputError(source, location, ", ".join(columns), expected)

    # Of the other outcome fields, only those that complete the user's are matched by name.
    ignored_fields = set(OUTCOME_FIELDS) - _completed(_outcomes(overrides), columns)
    column_of = {field: field for field in FIELDS if field in columns and field not in ignored_fields}
    column_of.update(overrides)

    for column in PROMPT_TEXT_COLUMNS:
        if column in columns:
            column_of.setdefault("prompt_id", column)
    if VERL_SOURCE_COLUMN in columns:
        column_of.setdefault("source", VERL_SOURCE_COLUMN)

    _match_verl_reward(columns, column_of, overrides)
    reward_functions = _trl_reward_functions(columns, column_of)
    if reward_functions:
        column_of["reward"] = TERM_SEPARATOR.join(reward_functions)

    if "prompt_id" not in column_of or _outcomes(column_of) not in VALID_OUTCOME_SETS:
        validate_not_nested(table)
        found = f"its columns are {one_line(', '.join(columns), MAX_LISTED_CHARACTERS) or 'missing'}"
        raise InputError.saying(source, f"{found} (line {line}). {COLUMNS_TEMPLATE}")
    return LogHeader(columns, column_of, reward_terms or reward_functions, is_one_term_per_line=bool(reward_functions))


def _named_reward_terms(columns: Sequence[str], overrides: Mapping[str, str]) -> tuple[str, ...]:
    """Return the columns of a sum that `--columns` gives as the reward, if it does."""
    reward = overrides.get("reward", "")
    is_sum = TERM_SEPARATOR in reward and reward not in columns
    return tuple(reward.split(TERM_SEPARATOR)) if is_sum else ()


def _match_verl_reward(columns: Sequence[str], column_of: dict[str, str], overrides: Mapping[str, str]) -> None:
    """Map the reward field to verl's `acc` or `score` column, preferring `acc`. Updates `column_of` in place."""
    if VERL_REWARD_COLUMN in columns and not _outcomes(column_of):
        column_of["reward"] = VERL_REWARD_COLUMN
    if VERL_ACCURACY_COLUMN in columns and "reward" in column_of and "reward" not in overrides:
        column_of["reward"] = VERL_ACCURACY_COLUMN


def _trl_reward_functions(columns: Sequence[str], column_of: Mapping[str, str]) -> tuple[str, ...]:
    """Return the columns of a TRL log's reward functions, unless the outcomes have been matched already."""
    is_trl_log = set(TRL_COLUMNS) <= set(columns)
    if not is_trl_log or _outcomes(column_of):
        return ()
    return tuple(column for column in columns if column not in (*TRL_COLUMNS, *column_of.values()))


def reward_column_notes(source: str, headers: Sequence[LogHeader]) -> list[Note]:
    """Return a note for the user if success is read from verl's `acc`, and not from the reward.

    Raises:
        InputError: only some lines have an `acc` column, so it would be mixed with other rewards.
    """
    reward_columns = {header.column_of["reward"] for header in headers if "reward" in header.column_of}

    if VERL_ACCURACY_COLUMN in reward_columns:
        other_columns = reward_columns - {VERL_ACCURACY_COLUMN}
        if other_columns:
            expected = f"it on all lines, or --columns {command_line('reward=' + min(other_columns))}"
            raise InputError(source, f"field {VERL_ACCURACY_COLUMN}", "it on some lines only", expected)
        text = f"Success is read from the column {VERL_ACCURACY_COLUMN}; --columns reward=NAME chooses another."
        return [Note(text, Weight.DETAIL)]

    return []


def correctness_columns(header: LogHeader) -> list[str]:
    """Return the columns that are not read, although their names suggest that they say which rollouts are correct."""
    if header.column_of.get("reward", VERL_ACCURACY_COLUMN) == VERL_ACCURACY_COLUMN:
        return []

    used_columns = {*header.column_of.values(), *header.reward_terms}
    return [column for column in header.columns if column not in used_columns and CORRECTNESS_PATTERN.search(column)]


def _outcomes(column_of: Mapping[str, str]) -> set[str]:
    return column_of.keys() & set(OUTCOME_FIELDS)


def _completed(named: set[str], columns: Sequence[str]) -> set[str]:
    """Return the first valid set of outcome fields that has the user's, and columns for the rest; or else all."""
    fitting = (fields for fields in VALID_OUTCOME_SETS if named and named <= fields <= {*named, *columns})
    return next(fitting, set(OUTCOME_FIELDS))

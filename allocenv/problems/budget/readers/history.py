"""Read rollout histories: which prompts were sampled when, and how many of their rollouts were correct.

A history has one of these sets of columns. A "visit" is the group of rollouts that a prompt got in one step.

    prompt_id,correct,rollouts      one line per visit
    prompt_id,pass_rate,rollouts    one line per visit, with the fraction of correct rollouts, from 0 to 1
    prompt_id,reward                one line per rollout, graded on any scale, or true and false
    prompt_id,correct               one line per rollout, true and false, or 1 and 0

Other columns:

- `tokens` (optional) is the length of the visit or rollout.
- `step` (optional) is a number. A prompt's rollouts in the same step form one visit, and visits are sorted by step.
  Without it, the lines must be in chronological order, and all of a prompt's single rollouts form one visit.
- `source` or `data_source` (optional) names the data set or kind of question that the prompt belongs to.
- The rest are ignored, unless `--columns` maps them to one of the names above.

Rollouts with an empty or NaN reward are skipped. Trainer log folders, with one file per step, can be read directly:

- TRL's `log_completions`: Parquet files with step, prompt, completion, advantage and a column per reward function.
  A prompt is a text or a list of chat messages.
  Each function may score only its own task's prompts. If several score one rollout, `--columns` has to choose.
- verl's `rollout_data_dir`: JSON lines with input, output, gts, score and step. `turns.py` joins a rollout's turns.

If a log has `acc` as well as a reward, `acc` is used, because the reward may include length or format penalties.
`questions.py` distinguishes questions that have the same text, and `repeats.py` finds repeated generations.
"""

import os
import re
from collections.abc import Mapping
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.problems.budget.readers.columns import (
    COLUMNS_EXAMPLE,
    FIELDS,
    PROMPT_TEXT_COLUMNS,
    LogHeader,
    known_columns,
    match_columns,
    reward_column_notes,
)
from allocenv.problems.budget.readers.correctness import Groups, RewardScale, summarise_groups
from allocenv.problems.budget.readers.filters import FILTERED_LOG, seems_filtered
from allocenv.problems.budget.readers.questions import QuestionFields, identity_of, merged_group_notes, name_questions
from allocenv.problems.budget.readers.repeats import content_key, repeated_steps, repeats_every_response
from allocenv.problems.budget.readers.rows import (
    MAX_MAGNITUDE,
    LogRows,
    read_counts,
    read_groups,
    read_numbers,
    read_questions,
    read_rewards,
    validate_reward_is_correctness,
)
from allocenv.problems.budget.readers.turns import with_turns_joined
from allocenv.problems.budget.readers.visits import Visits, add_up
from allocenv.utils.display.shell import command_line
from allocenv.utils.errors import InputError, one_line
from allocenv.utils.files.columns import EMPTY_CELLS, Table, distinct_rows
from allocenv.utils.files.folders import list_data, validate_distinct
from allocenv.utils.files.graders import GraderCheck, response_keys
from allocenv.utils.files.numbers import with_plain_numbers
from allocenv.utils.files.records import read_tables
from allocenv.utils.files.tables import parse_columns
from allocenv.utils.garbage import garbage_collection_paused
from allocenv.utils.notes import Note, Weight

NO_SOURCE = ""
MODEL_COLUMN = re.compile(r"(model|policy|checkpoint)(_(name|id|path|name_or_path))?", re.IGNORECASE)
LENGTH_COLUMN = re.compile(r"(?<![a-z])(tok|toks|tokens|len|length)(?![a-z])", re.IGNORECASE)
NOISY_REWARDS = Note(
    "the rewards vary within nearly every group, with no clear step between wrong and right. Success rates read from "
    "them mean little, and prompts chosen by them may be worse than random ones. Log correctness alone, and pass "
    "--columns reward=NAME.",
    Weight.CAUTION,
)
REPEATED_RESPONSES = Note(
    "every response occurs on several lines of its prompt, and each line counts as a rollout. If the log repeats "
    "them, for example once for each way of grading, keep only one line for each.",
    Weight.CAUTION,
)


class RolloutHistory(NamedTuple):
    """G visits of P prompts, in chronological order."""

    ids: list[str]  # [P]  in the order of their first visit
    identities: list[str]  # [P]  unlike its id, a prompt's identity does not depend on the others; see `identity_of`
    sources: list[str]  # [P]  NO_SOURCE if the log names none
    prompt: LongArray  # [G]  an index into `ids`
    correct: Array  # [G]  fractional if the log gives partial credit or pass rates
    rollouts: LongArray  # [G]
    tokens: LongArray  # [G]  the total over the visit's rollouts, or 0 if unknown
    step: Array  # [G]  ascending; all 0 if the log has no steps
    distinct_rewards: tuple[float, ...]  # ascending; empty if the log has counts or pass rates
    n_unscored: int  # rollouts without a reward, which were left out
    has_steps: bool
    notes: tuple[Note, ...] = ()  # how the columns were interpreted, and any doubts about the log

    @property
    def has_tokens(self) -> bool:
        """Whether the log gives the length of every visit that had rollouts."""
        lengths = self.tokens[self.rollouts > 0]
        return bool(len(lengths) > 0 and lengths.all())


def read_log(path: str | os.PathLike[str], columns: str | None = None) -> RolloutHistory:
    """Read a user's log as `read_history` does, and check that it can show what groups yield. All commands call this.

    Raises:
        InputError: the log is invalid, or most of its prompts have a single rollout.
    """
    history = read_history(path, columns)
    if np.median(np.bincount(history.prompt, history.rollouts)) < 2:
        reason = "which cannot show how often a group has both correct and wrong rollouts"
        advice = "Log every rollout of a group, under the same prompt id"
        raise InputError.saying(os.fspath(path), f"most prompts have a single rollout, {reason}. {advice}")
    return history


@garbage_collection_paused()
def read_history(path: str | os.PathLike[str], columns: str | None = None) -> RolloutHistory:
    """Read a history from a file, or from all files in a folder.

    Args:
        path: CSV, JSON lines, a JSON list or Parquet, or a folder of these. Files may be compressed with gzip.
        columns: a mapping from fields to the file's column names, such as `prompt_id=uid,reward=accuracy`.

    Raises:
        InputError: a file cannot be read, lacks a column, has an invalid number, has fractions instead of counts,
            holds several models, holds a response once for each of several graders, or is a copy of another.
        UserError: `columns` is invalid.
    """
    reader = _HistoryReader(os.fspath(path), parse_columns(columns, FIELDS, COLUMNS_EXAMPLE))
    files = list_data([reader.source])
    for file in files:
        reader.read_file(file)
    if len(reader.files) > 1:
        validate_distinct(reader.files, map(content_key, reader.files.values()))
    return reader.finish()


class _HistoryReader:
    """Collects the rows of one or more files, and adds them up by visit.

    Args:
        source: the file or folder, for error messages.
        overrides: the field-to-column mapping from `--columns`.
    """

    def __init__(self, source: str, overrides: Mapping[str, str]) -> None:
        self.source = source
        self.overrides = overrides

        self.files: dict[str, LogRows] = {}  # those that have any rows
        self.headers: list[LogHeader] = []
        self.question_index: dict[QuestionFields, int] = {}
        self.source_of: dict[int, str] = {}  # by question; its first line decides
        self.has_steps: bool | None = None  # the first line decides

        self.model_by_step: dict[tuple[str, float], object] = {}  # for each column that names one
        self.grader_check = GraderCheck()

        # Used to detect fractions in the `correct` column
        self.max_correct: float | None = None
        self.fractional_count_error: InputError | None = None

    def read_file(self, file: str) -> None:
        tables = read_tables(file, known_columns(self.overrides))
        tables = with_turns_joined(tables, self.overrides.get("tokens", "tokens"))
        parts = [self._read_table(table) for table in tables]
        if len(parts) > 1:
            by_line = np.argsort(np.concatenate([table.lines for table in tables]), kind="stable")
            self.files[file] = LogRows.concatenate(parts).select(by_line)
        elif parts:
            self.files[file] = parts[0]

    def finish(self) -> RolloutHistory:
        if all(np.isnan(rows.outcome).all() for rows in self.files.values()):
            raise InputError(self.source, "file", "no visits", "at least one line with a prompt")

        questions = list(self.question_index)
        question_names, notes = name_questions(questions)

        rows = LogRows.concatenate(list(self.files.values()))
        unscored_steps = rows.step[np.isnan(rows.outcome)]
        if len(unscored_steps):
            rows = rows.select(~np.isnan(rows.outcome))
        distinct_rewards = tuple(np.unique(rows.outcome[~rows.is_group]).tolist())
        visits, visit_of = add_up(rows, bool(self.has_steps))

        repeats = repeated_steps(rows, visits, visit_of)
        if len(repeats):
            found = f"{len(repeats):,} of the log's {len(np.unique(visits.step)):,} steps repeat the rollouts"
            notes.append(Note(f"{found} of the step before, and are left out.", Weight.DETAIL))

        order = np.flatnonzero(~np.isin(visits.step, repeats))
        if self.has_steps:  # line order within a step is arbitrary
            order = order[np.lexsort((_ranks(question_names)[visits.question[order]], visits.step[order]))]
        visits = visits.select(order)

        notes += self._column_notes(visits, bool(distinct_rewards))
        if repeats_every_response(rows):
            notes.append(REPEATED_RESPONSES)
        self._reject_group_means(visits, distinct_rewards)
        n_correct, reward_notes = _count_correct(rows, visit_of, order)
        n_correct += visits.n_correct
        notes += reward_notes
        if not reward_notes and seems_filtered(n_correct, visits.n_rollouts):
            notes.append(FILTERED_LOG)

        source_columns = {header.column_of["source"] for header in self.headers if "source" in header.column_of}
        first_visits, prompts = distinct_rows(visits.question)
        question_of = visits.question[first_visits].tolist()  # by prompt
        return RolloutHistory(
            ids=[question_names[question] for question in question_of],
            identities=[identity_of(questions[question], source_columns) for question in question_of],
            sources=[self.source_of[question] for question in question_of],
            prompt=prompts,
            correct=n_correct,
            rollouts=visits.n_rollouts,
            tokens=np.nan_to_num(visits.tokens).astype(np.int64),
            step=visits.step,
            distinct_rewards=distinct_rewards,
            n_unscored=int(np.count_nonzero(~np.isin(unscored_steps, repeats))),
            has_steps=bool(self.has_steps),
            notes=tuple(notes),
        )

    def _read_table(self, table: Table) -> LogRows:
        header = match_columns(table, self.overrides)
        counts = [column for field, column in header.column_of.items() if field in ("rollouts", "tokens")]
        table = with_plain_numbers(table, header.numeric_columns, whole=counts)
        self.headers.append(header)

        question = self._read_questions(table, header)
        step = self._read_steps(table, header)
        self._validate_one_model(table, step)

        is_group = "rollouts" in header.column_of
        outcome, n_rollouts = self._read_groups(table, header) if is_group else (read_rewards(table, header), 1)
        if "reward" not in self.overrides:
            validate_reward_is_correctness(table, header, outcome)
        is_scored = ~np.isnan(outcome)
        self.grader_check.validate(table.select(is_scored), question[is_scored], step[is_scored])

        token_column = header.column_of.get("tokens")
        return LogRows(
            question=question,
            step=step,
            is_group=np.full(len(table), is_group),
            outcome=outcome,
            rollouts=np.full(len(table), n_rollouts, np.int64),
            tokens=read_counts(table, token_column, is_scored & table.column(token_column).is_filled()),
            response=response_keys(table),
        )

    def _read_questions(self, table: Table, header: LogHeader) -> LongArray:
        """Return each row's index into the questions of the whole log."""
        questions, first_rows, index = read_questions(table, header)
        numbers = [self.question_index.setdefault(question, len(self.question_index)) for question in questions]

        sources = table.select(first_rows).column(header.column_of.get("source")).tolist()
        for number, source in zip(numbers, sources, strict=True):
            self.source_of.setdefault(number, NO_SOURCE if source in EMPTY_CELLS else str(source))
        return np.array(numbers, np.int64)[index]

    def _read_steps(self, table: Table, header: LogHeader) -> Array:
        column = header.column_of.get("step", "step")
        has_step = table.column(column).is_filled()
        if self.has_steps is None:
            self.has_steps = bool(has_step[0])

        if (has_step != self.has_steps).any():
            row = int(np.argmax(has_step != self.has_steps))
            value = table.column(column)[row] if has_step[row] else None
            raise InputError(
                table.source, f"line {table.lines[row]}, field step", value, "a step on every line, or on none"
            )
        return np.nan_to_num(read_numbers(table, column, -MAX_MAGNITUDE, MAX_MAGNITUDE, has_step))

    def _validate_one_model(self, table: Table, step: Array) -> None:
        """Raise InputError if a step has several models. From step to step, a checkpoint may change its name."""
        for name in filter(MODEL_COLUMN.fullmatch, table.columns):
            column = table.columns[name]
            first_rows, _ = distinct_rows(step, column.codes)
            for row in first_rows[column.is_filled()[first_rows]]:
                if column[row] != (first := self.model_by_step.setdefault((name, step[row]), column[row])):
                    reason = "Several models would be read as one that is partly right"
                    expected = (
                        f"{one_line(str(first), 40)!r}, as earlier. {reason}, so keep only the lines of one model"
                    )
                    raise table.error(row, name, expected)

    def _read_groups(self, table: Table, header: LogHeader) -> tuple[Array, Array]:
        """Return the correct and total rollouts of rows that describe whole groups."""
        n_correct, n_rollouts = read_groups(table, header)

        if "correct" in header.column_of:
            self.max_correct = max(self.max_correct or 0.0, n_correct.max())
            fractional_rows = np.flatnonzero((n_correct % 1 > 0) & (n_rollouts > 1))
            if len(fractional_rows) and self.fractional_count_error is None:
                row = fractional_rows[0]
                place = f"line {table.lines[row]}, field {header.column_of['correct']}"
                expected = "the number of correct rollouts; fractions belong in a pass_rate column"
                self.fractional_count_error = InputError(table.source, place, n_correct[row], expected)

        return n_correct, n_rollouts

    def _column_notes(self, visits: Visits, has_rewards: bool) -> list[Note]:
        notes = []
        if "reward" not in self.overrides:
            notes += reward_column_notes(self.source, self.headers)

        header = self.headers[0]
        if "tokens" not in header.column_of and (lengths := [*filter(LENGTH_COLUMN.search, header.columns)]):
            option = command_line(f"tokens={lengths[0]}")
            text = f"All rollouts count as equally long. If {lengths[0]} is their length, add --columns {option}."
            notes.append(Note(text, Weight.DETAIL))

        ids_are_texts = header.column_of["prompt_id"] in PROMPT_TEXT_COLUMNS
        if ids_are_texts and self.has_steps and has_rewards:
            notes += merged_group_notes(visits.n_rollouts.tolist())
        return notes

    def _reject_group_means(self, visits: Visits, distinct_rewards: tuple[float, ...]) -> None:
        """Raise InputError if the correct counts or per-rollout rewards look like group means."""
        if self.max_correct is not None:
            # Summed partial credit is fractional too, but it would exceed 1 somewhere.
            if self.fractional_count_error is not None and self.max_correct <= 1:
                raise self.fractional_count_error
            return

        if (visits.n_rollouts == 1).all() and len(distinct_rewards) > 2:
            expected = "one reward per rollout; group means belong in a pass_rate column, with a rollouts column"
            raise InputError(self.source, "field reward", "a single graded reward per prompt and step", expected)


def _ranks(names: list[str]) -> LongArray:
    """Return the place of each name in their order, in which q2 comes before q10."""
    by_name = np.array(sorted(range(len(names)), key=names.__getitem__))
    lengths = np.array(list(map(len, names)))
    return np.argsort(by_name[np.argsort(lengths[by_name], kind="stable")])


def _count_correct(rows: LogRows, visit_of: LongArray, order: LongArray) -> tuple[Array, list[Note]]:
    """Return the correct ones among the single rollouts of each visit, and a caution if the rewards do not show them.

    Args:
        rows: the log's rows.
        visit_of: the visit of each row.
        order: the visits that are kept, in their final order, [G].
    """
    is_rollout = ~rows.is_group
    all_groups = summarise_groups(rows.outcome[is_rollout], visit_of[is_rollout], int(visit_of.max()) + 1)
    groups = Groups._make(array[order] for array in all_groups)

    scale = RewardScale()
    scale.add(groups, is_new=np.ones(len(order), bool))
    n_correct, _ = scale.count_correct(groups, solved=np.zeros(len(order)))
    return n_correct, [NOISY_REWARDS] if scale.is_noisy() else []

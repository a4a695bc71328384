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
from collections import Counter, defaultdict
from collections.abc import Hashable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.problems.budget.readers.columns import (
    COLUMNS_EXAMPLE,
    FIELDS,
    PROMPT_TEXT_COLUMNS,
    LogHeader,
    match_columns,
    reward_column_notes,
)
from allocenv.problems.budget.readers.correctness import RewardScale, summarise_groups
from allocenv.problems.budget.readers.filters import FILTERED_LOG, seems_filtered
from allocenv.problems.budget.readers.formats import read_lines
from allocenv.problems.budget.readers.questions import QuestionFields, identity_of, merged_group_notes, name_questions
from allocenv.problems.budget.readers.record import EMPTY_CELLS, LogRecord
from allocenv.problems.budget.readers.repeats import GroupSummary, repeated_steps
from allocenv.problems.budget.readers.turns import with_turns_joined
from allocenv.utils.display.shell import command_line
from allocenv.utils.errors import InputError, one_line
from allocenv.utils.files.folders import list_data, validate_distinct
from allocenv.utils.files.graders import GraderCheck, response_key
from allocenv.utils.files.tables import parse_columns
from allocenv.utils.notes import Note, Weight

NO_SOURCE = ""
MODEL_COLUMN = re.compile(r"(model|policy|checkpoint)(_(name|id|path|name_or_path))?", re.IGNORECASE)
LENGTH_COLUMN = re.compile(r"(?<![a-z])(tok|toks|tokens|len|length)(?![a-z])", re.IGNORECASE)
MIN_DISTINCT_RESPONSES = 5  # fewer, such as the letters of a multiple choice, repeat by chance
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
    contents = [reader.read_file(file) for file in files]
    validate_distinct(files, contents)
    return reader.finish()


class _VisitKey(NamedTuple):
    """Lines with the same key belong to one visit."""

    question: int
    step: float
    serial: int  # a unique number for each per-visit line in a log without steps; otherwise 0


@dataclass
class _Visit:
    """The sums over the lines of one visit."""

    rewards: list[float] = field(default_factory=list)  # from lines that describe one rollout
    n_correct: float = 0.0  # from lines that describe a whole group
    n_rollouts: int = 0  # from both
    tokens: float = 0.0  # NaN if any line has none
    lines: list[int] = field(default_factory=list)  # a hash of each one's outcome, length and response
    responses: set[int] = field(default_factory=set)  # their hashes; empty if the log has none

    def summary(self) -> GroupSummary:
        is_mixed = 0 < self.n_correct < self.n_rollouts  # a single line may describe the whole group
        n_distinct = len(self.responses) or max(len(set(self.lines)), 1 + is_mixed)
        return GroupSummary(tuple(sorted(self.lines)), n_distinct)


class _HistoryReader:
    """Adds up the lines of one or more files by visit.

    Args:
        source: the file or folder, for error messages.
        overrides: the field-to-column mapping from `--columns`.
    """

    def __init__(self, source: str, overrides: Mapping[str, str]) -> None:
        self.source = source
        self.overrides = overrides

        self.headers: list[LogHeader] = []
        self.question_index: dict[QuestionFields, int] = {}
        self.source_of: dict[int, str] = {}  # by question; its first line decides
        self.has_steps: bool | None = None  # the first line decides

        self.visits: dict[_VisitKey, _Visit] = {}
        self.distinct_rewards: set[float] = set()
        self.n_unscored_by_step: Counter[float] = Counter()
        self.model_by_step: dict[tuple[str, float], object] = {}  # for each column that names one

        # Used to detect responses that are logged more than once
        self.grader_check = GraderCheck()
        self.response_counts: Counter[tuple[int, float, int]] = Counter()  # by question, step and response

        # Used to detect fractions in the `correct` column
        self.max_correct: float | None = None
        self.fractional_count_error: InputError | None = None

    def read_file(self, file: str) -> Hashable:
        """Add the lines of a file. Return a value that is equal for any file with the same lines, in any format."""
        line_hashes = [hash(self._add(record)) for record in self._records(file)]
        return hash(tuple(sorted(line_hashes))) if line_hashes else file

    def finish(self) -> RolloutHistory:
        if not self.visits:
            raise InputError(self.source, "file", "no visits", "at least one line with a prompt")

        questions = list(self.question_index)
        question_names, notes = name_questions(questions)
        notes += self._drop_repeated_steps() + self._column_notes() + self._repetition_notes()

        keys = list(self.visits)
        if self.has_steps:
            # Line order within a step is arbitrary, so prompts are sorted by name, with q2 before q10.
            sort_keys = [(len(name), name) for name in question_names]
            keys.sort(key=lambda key: (key.step, sort_keys[key.question]))

        visits = [self.visits[key] for key in keys]
        self._reject_group_means()
        n_correct, reward_notes = _count_correct(visits)
        n_rollouts = np.array([visit.n_rollouts for visit in visits], np.int64)
        notes += reward_notes
        if not reward_notes and seems_filtered(n_correct, n_rollouts):
            notes.append(FILTERED_LOG)

        source_columns = {header.column_of["source"] for header in self.headers if "source" in header.column_of}
        prompt_of: dict[int, int] = {}  # by question, in the order of first visits
        prompts = [prompt_of.setdefault(key.question, len(prompt_of)) for key in keys]
        return RolloutHistory(
            ids=[question_names[question] for question in prompt_of],
            identities=[identity_of(questions[question], source_columns) for question in prompt_of],
            sources=[self.source_of[question] for question in prompt_of],
            prompt=np.array(prompts, np.int64),
            correct=n_correct,
            rollouts=n_rollouts,
            tokens=np.nan_to_num([visit.tokens for visit in visits]).astype(np.int64),
            step=np.array([key.step for key in keys]),
            distinct_rewards=tuple(sorted(self.distinct_rewards)),
            n_unscored=self.n_unscored_by_step.total(),
            has_steps=bool(self.has_steps),
            notes=tuple(notes),
        )

    def _records(self, file: str) -> Iterator[LogRecord]:
        columns = None
        for line, cells in with_turns_joined(read_lines(file), self.overrides.get("tokens", "tokens")):
            if cells.keys() != columns:
                columns = cells.keys()
                self.headers.append(match_columns(file, line, list(columns), self.overrides))
            yield LogRecord(file, line, cells, self.headers[-1])

    def _add(self, record: LogRecord) -> Hashable:
        """Add a line to its visit, and return what it says."""
        question = self.question_index.setdefault(record.question(), len(self.question_index))
        step = self._read_step(record)
        self._validate_one_model(record, step)
        self.source_of.setdefault(question, str(record.fields["source"]) if record.has_value("source") else NO_SOURCE)

        if "rollouts" in record.fields:
            n_correct, n_rollouts = self._read_group(record)
            key = _VisitKey(question, step, serial=0 if self.has_steps else len(self.visits) + 1)
            visit = self.visits.setdefault(key, _Visit())
            visit.n_correct += n_correct
        else:
            reward = record.reward()
            if reward is None:
                self.n_unscored_by_step[step] += 1
                return question, step
            self.distinct_rewards.add(reward)
            n_correct, n_rollouts = reward, 1
            visit = self.visits.setdefault(_VisitKey(question, step, serial=0), _Visit())
            visit.rewards.append(reward)

        tokens = record.count("tokens") if record.has_value("tokens") else None
        visit.n_rollouts += n_rollouts
        visit.tokens += np.nan if tokens is None else tokens

        self.grader_check.validate(record.source, record.line, record.cells, group=(question, step))
        if (response := response_key(record.cells)) is not None:
            self.response_counts[question, step, response] += 1
            visit.responses.add(response)

        # Python hashes -1 like -2, so the outcome is compared as text.
        content = hash((repr(float(n_correct)), n_rollouts, tokens, response))
        visit.lines.append(content)
        return question, step, content

    def _drop_repeated_steps(self) -> list[Note]:
        """Keep only the first step at which a generation was written, and return a note if there were others."""
        groups_by_step: defaultdict[float, dict[int, GroupSummary]] = defaultdict(dict)
        for key, visit in self.visits.items() if self.has_steps else ():
            groups_by_step[key.step][key.question] = visit.summary()

        repeats = repeated_steps(groups_by_step)
        self.visits = {key: visit for key, visit in self.visits.items() if key.step not in repeats}
        for step in repeats:
            del self.n_unscored_by_step[step]

        found = f"{len(repeats):,} of the log's {len(groups_by_step):,} steps repeat the rollouts of the step before"
        return [Note(f"{found}, and are left out.", Weight.DETAIL)] if repeats else []

    def _read_step(self, record: LogRecord) -> float:
        has_step = record.has_value("step")
        if self.has_steps is None:
            self.has_steps = has_step

        if has_step != self.has_steps:
            value = record.fields["step"] if has_step else None
            raise record.error("step", value, "a step on every line, or on none")
        return record.step() if has_step else 0.0

    def _validate_one_model(self, record: LogRecord, step: float) -> None:
        """Raise InputError if a step has several models. From step to step, a checkpoint may change its name."""
        for column in filter(MODEL_COLUMN.fullmatch, record.cells):
            model = record.cells[column]
            if model not in EMPTY_CELLS and model != (first := self.model_by_step.setdefault((column, step), model)):
                reason = "Several models would be read as one that is partly right, so keep only the lines of one model"
                raise record.error(column, model, f"{one_line(str(first), 40)!r}, as earlier. {reason}")

    def _read_group(self, record: LogRecord) -> tuple[float, int]:
        """Return the correct and total rollouts of a line that describes a whole group."""
        n_rollouts = record.count("rollouts")
        n_correct = record.n_correct(n_rollouts)

        if "correct" in record.fields:
            self.max_correct = max(self.max_correct or 0.0, n_correct)
            if n_correct % 1 and n_rollouts > 1 and self.fractional_count_error is None:
                expected = "the number of correct rollouts; fractions belong in a pass_rate column"
                self.fractional_count_error = record.error("correct", n_correct, expected)

        return n_correct, n_rollouts

    def _column_notes(self) -> list[Note]:
        notes = []
        if "reward" not in self.overrides:
            notes += reward_column_notes(self.source, self.headers)

        header = self.headers[0]
        if "tokens" not in header.column_of and (lengths := [*filter(LENGTH_COLUMN.search, header.columns)]):
            option = command_line(f"tokens={lengths[0]}")
            text = f"All rollouts count as equally long. If {lengths[0]} is their length, add --columns {option}."
            notes.append(Note(text, Weight.DETAIL))

        ids_are_texts = self.headers[0].column_of["prompt_id"] in PROMPT_TEXT_COLUMNS
        if ids_are_texts and self.has_steps and self.distinct_rewards:
            notes += merged_group_notes([visit.n_rollouts for visit in self.visits.values()])
        return notes

    def _repetition_notes(self) -> list[Note]:
        distinct_responses = {response for _, _, response in self.response_counts}
        if len(distinct_responses) < MIN_DISTINCT_RESPONSES or min(self.response_counts.values()) == 1:
            return []
        return [REPEATED_RESPONSES]

    def _reject_group_means(self) -> None:
        """Raise InputError if the correct counts or per-rollout rewards look like group means."""
        if self.max_correct is not None:
            # Summed partial credit is fractional too, but it would exceed 1 somewhere.
            if self.fractional_count_error is not None and self.max_correct <= 1:
                raise self.fractional_count_error
            return

        if all(visit.n_rollouts == 1 for visit in self.visits.values()) and len(self.distinct_rewards) > 2:
            expected = "one reward per rollout; group means belong in a pass_rate column, with a rollouts column"
            raise InputError(self.source, "field reward", "a single graded reward per prompt and step", expected)


def _count_correct(visits: list[_Visit]) -> tuple[Array, list[Note]]:
    """Return the correct rollouts of each visit, [G], and a caution if the rewards do not show them."""
    rewards = np.array([reward for visit in visits for reward in visit.rewards])
    visit_of = np.repeat(np.arange(len(visits)), [len(visit.rewards) for visit in visits])
    groups = summarise_groups(rewards, visit_of, len(visits))

    scale = RewardScale()
    scale.add(groups, is_new=np.ones(len(visits), bool))
    n_correct, _ = scale.count_correct(groups, solved=np.zeros(len(visits)))
    return n_correct + [visit.n_correct for visit in visits], [NOISY_REWARDS] if scale.is_noisy() else []

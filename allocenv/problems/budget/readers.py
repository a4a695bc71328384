"""Readers of rollout histories (CSV, JSON lines or a JSON list) and of the published GRPO run.

    prompt_id,correct,rollouts      one line for each visit of a prompt
    prompt_id,pass_rate,rollouts    the same; the share of correct rollouts, from 0 to 1
    prompt_id,reward                one line for each rollout; graded on any scale, or true and false
    prompt_id,correct               the same; true and false, or 1 and 0

Each may have `tokens`, of the visit or the rollout, and `step`, a number: the rollouts of a prompt in one step are one
group, and groups are sorted by step, whatever the order of the lines. Without it, visits are in chronological order,
and all single rollouts of a prompt are one group. Rollouts with an empty or NaN reward are left out. Other columns are
ignored, and `--columns` names those with other names. Files may be compressed with gzip.

The logs of trainers, a folder with a file for each step, are read as they are: the Parquet files of TRL's
`log_completions` (step, prompt, completion, a column for each reward function, advantage) and the JSON lines of verl's
`rollout_data_dir` (input, output, gts, score, step). Where a log has `acc` beside the reward, `acc` decides: a reward
may include penalties for length or format. Questions with the same text are told apart as in `questions.py`.

The published run: 806 of the 1,209 prompts of Qwen2.5-Math-1.5B on DSR-sub, 44 to 57 visits of 8 rollouts each
(One-Shot-RLVR, Apache-2.0).
"""

import json
import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.problems.budget.questions import Question, details_of, merged_group_notes, name_questions
from allocenv.problems.budget.rewards import correct_rollouts
from allocenv.utils.errors import InputError, one_line
from allocenv.utils.io import decode_text, read_content, read_text
from allocenv.utils.paths import data_file
from allocenv.utils.spelling import closest_name
from allocenv.utils.tables import read_records

FORMS = ("correct", "rollouts"), ("pass_rate", "rollouts"), ("reward",), ("correct",)  # beside prompt_id
OUTCOMES = ("correct", "pass_rate", "rollouts", "reward")
COLUMNS = ("prompt_id", *OUTCOMES, "step", "tokens")
LOGGED = (("prompt_id", "prompt"), ("prompt_id", "input"), ("reward", "score"))  # names in the logs of TRL and verl
TRL = ("step", "prompt", "completion", "advantage")  # beside these, a column for each reward function
EXPECTED = "beside prompt_id: correct and rollouts, pass_rate and rollouts, or the reward of each rollout"
MEANT = {  # what other tools call these columns
    **dict.fromkeys(("id", "problem_id", "question_id", "uid"), "prompt_id"),
    **dict.fromkeys(("n_correct", "num_correct", "passed", "successes"), "correct"),
    **dict.fromkeys(("accuracy", "success_rate", "solve_rate", "pass@1", "rate"), "pass_rate"),
    **dict.fromkeys(("n", "total", "samples", "num_samples", "n_rollouts", "attempts"), "rollouts"),
    **dict.fromkeys(("rewards", "acc"), "reward"),
}
ACCURACY = "acc"  # verl's column for correctness alone
LIKE_CORRECTNESS = re.compile("accura|(?<![a-z])acc(?![a-z])|correct|success|solved|passed", re.IGNORECASE)
TRUTH = {"true": 1.0, "false": 0.0}
MOST = 10**12  # of any count
FILES = (".parquet", ".jsonl", ".json", ".csv", ".gz")  # of a folder
PARQUET = b"PAR1"
Records = Iterator[tuple[int, dict[str, Any]]]  # line, fields


class History(NamedTuple):
    """G visits of P prompts, in chronological order."""

    ids: list[str]  # [P]  in the order of their first visit
    prompt: LongArray  # [G]  number of the prompt
    correct: Array  # [G]  fractional if rewards are graded
    rollouts: LongArray  # [G]
    tokens: LongArray  # [G]  of all rollouts together, 0: unknown
    step: Array  # [G]  ascending; all 0 without a column step
    rewards: tuple[float, ...]  # the different ones, ascending; empty if the file has counts or rates
    unscored: int  # rollouts without a reward, which are left out
    stepped: bool  # whether the file has steps
    notes: tuple[str, ...] = ()  # for the user, on how the columns were understood


class Header(NamedTuple):
    """Columns of a run of lines; JSON lines may change theirs."""

    names: list[str]
    used: dict[str, str]  # our name -> that of the file


def read_history(path: str | os.PathLike[str], columns: str | None = None) -> History:
    """Read a history from a file or all files of a folder; their first characters decide between the formats.

    Args:
        path: the file or folder.
        columns: names of the file for ours, such as `prompt_id=uid,reward=accuracy`.

    Raises:
        InputError: a file cannot be read, lacks a column, or has a line with invalid or negative numbers or more
            correct ones than rollouts; or its numbers are shares where counts belong.
        ValueError: `columns` is invalid.
    """
    source, named = os.fspath(path), named_columns(columns)
    files = sorted(each for each in Path(path).iterdir() if each.suffix in FILES) if Path(path).is_dir() else [path]
    headers: list[Header] = []
    sources = [os.fspath(file) for file in files]
    records = ((file, *entry) for file in sources for entry in _records(file, named, headers))
    numbers: dict[Question, int] = {}
    groups: dict[tuple[int, float, int], Array] = {}  # by prompt, step and, without steps, line of the visit
    rewards: set[float] = set()
    stepped, unscored = None, 0
    counts: list[tuple[float, int, int]] = []  # correct ones as given, rollouts, line
    for at, (source, line, record) in enumerate(records, 1):
        name = _name(source, line, record["prompt_id"])
        prompt = numbers.setdefault(Question(name, record["details"]), len(numbers))
        step = record.get("step")
        stepped = step is not None if stepped is None else stepped
        if stepped != (step is not None):
            raise InputError(source, f"line {line}, field step", step, "a step on every line, or on none")
        when, visit = 0.0 if step is None else _number(source, line, "step", step, -MOST, MOST), 0
        if "rollouts" in record:
            n = _count(source, line, "rollouts", record["rollouts"])
            right = _correct(source, line, record, n)
            counts += [(right, n, line)] if "correct" in record else []
            new, visit = [n, right, right, right], 0 if stepped else at
        else:
            reward = _reward(source, line, record)
            if reward is None:
                unscored += 1
                continue
            rewards.add(reward)
            new = [1, reward, reward**2, reward**3]
        tokens = record.get("tokens")
        new.append(np.nan if tokens is None else _count(source, line, "tokens", tokens))
        group = prompt, when, visit
        groups[group] = groups.get(group, 0.0) + np.array(new, np.float64)
    if not groups:
        raise InputError(source, "file", "no visits", "at least one line with a prompt")

    names, notes = name_questions(list(numbers))
    if "reward" not in named:
        notes += _reward_notes(os.fspath(path), headers)
    if stepped and rewards and ("prompt_id", headers[0].used["prompt_id"]) in LOGGED:
        notes += merged_group_notes([int(sums[0]) for sums in groups.values()])

    order = list(groups)
    if stepped:  # the order within a step is that of the names, such as q2 before q10: that of the lines says nothing
        order.sort(key=lambda group: (group[1], len(names[group[0]]), names[group[0]]))
    sums = np.array([groups[group] for group in order]).T
    _refuse_shares(source, counts, sums)
    correct = correct_rollouts(sums[:4], np.zeros((0, 2)), np.zeros(len(groups)))[0]
    ids = list(dict.fromkeys(names[prompt] for prompt, *_ in order))
    place = {name: i for i, name in enumerate(ids)}
    return History(
        ids=ids,
        prompt=np.array([place[names[prompt]] for prompt, *_ in order], np.int64),
        correct=correct,
        rollouts=sums[0].astype(np.int64),
        tokens=np.nan_to_num(sums[4]).astype(np.int64),
        step=np.array([when for _, when, _ in order]),
        rewards=tuple(sorted(rewards)),
        unscored=unscored,
        stepped=bool(stepped),
        notes=tuple(notes),
    )


def _reward_notes(source: str, headers: list[Header]) -> list[str]:
    """Return a note if several columns could tell success. Raises InputError if only some lines have `acc`."""
    used = {header.used["reward"] for header in headers if "reward" in header.used}
    if ACCURACY in used and len(used) > 1:
        expected = f"it on all lines, or --columns reward={min(used - {ACCURACY})}"
        raise InputError(source, f"field {ACCURACY}", "it on some lines only", expected)
    if ACCURACY in used:
        return [f"Success is read from the column {ACCURACY}; --columns reward=NAME chooses another."]

    unused = {name for header in headers for name in header.names if name not in header.used.values()}
    candidates = sorted(filter(LIKE_CORRECTNESS.search, unused))
    if not used or not candidates:
        return []
    return [
        f"Warning: success is read from the column {min(used)}. If that includes terms for length or format, "
        f"use correctness alone: --columns reward={' or '.join(candidates)}."
    ]


def _refuse_shares(source: str, counts: list[tuple[float, int, int]], sums: Array) -> None:
    """Raise InputError if numbers of correct rollouts, or rewards of single ones, look like means of several."""
    fraction = next(((right, line) for right, n, line in counts if right % 1 and n > 1), None)
    if fraction is not None and max(right for right, *_ in counts) <= 1:
        expected = "how many were correct; a share of the rollouts belongs in a column pass_rate"
        raise InputError(source, f"line {fraction[1]}, field correct", fraction[0], expected)
    if not counts and (sums[0] == 1).all() and len(np.unique(sums[1])) > 2:
        expected = "one for each rollout; means of several belong in a column pass_rate, beside rollouts"
        raise InputError(source, "field reward", "a single graded one for each prompt and step", expected)


def named_columns(text: str | None) -> dict[str, str]:
    """Return our name -> that of the file, from `--columns`. Raises ValueError."""
    pairs = [part.strip().partition("=") for part in text.split(",")] if text else []
    for ours, equals, theirs in pairs:
        if ours not in COLUMNS or not theirs:
            expected = f"OURS=THEIRS, such as prompt_id=uid,reward=accuracy, with OURS one of {', '.join(COLUMNS)}"
            raise ValueError(f"--columns: expected {expected}; got {one_line(ours + equals + theirs, 60)!r}.")
    return {ours: theirs for ours, _, theirs in pairs}


def _records(source: str, named: dict[str, str], headers: list[Header]) -> Records:
    """Yield line and fields, under our names, of a file in any format; append its columns to `headers`."""
    data = read_content(source)
    if data.startswith(PARQUET):
        records = _parquet_records(source, data)
    else:
        text = decode_text(source, data)
        records = _json_records(source, text) if text.lstrip()[:1] in ("{", "[") else read_records(source, text)
    header, ours = None, dict[str, str]()
    for line, record in records:
        if header != record.keys():
            header = record.keys()
            ours = _columns_of(source, line, list(record), named)
            headers.append(Header(list(record), ours))
        fields = {name: record[theirs] for name, theirs in ours.items() if _is_told(name, record[theirs])}
        yield line, {**fields, "details": details_of(record)}


def _is_told(name: str, value: Any) -> bool:
    return name not in ("tokens", "step") or value not in ("", None)


def _parquet_records(source: str, data: bytes) -> Records:
    try:
        from pyarrow import ArrowException, BufferReader
        from pyarrow.parquet import read_table
    except ImportError:
        raise InputError(source, "format", "Parquet", "pyarrow for it (pip install pyarrow), or CSV or JSON") from None
    try:
        yield from enumerate(read_table(BufferReader(data)).to_pylist(), 1)
    except (ArrowException, OSError) as error:
        raise InputError(source, "content", str(error), "a Parquet file") from None


def _json_records(source: str, text: str) -> Records:
    lines = text.split("\n") if text.lstrip().startswith("{") else [text]
    for line, record in enumerate(lines, 1):
        if not record.strip():
            continue
        try:
            found = json.loads(record)
        except (ValueError, RecursionError) as error:
            raise InputError(source, f"line {line}", str(error), "a JSON object") from None
        for i, each in enumerate(found if isinstance(found, list) and len(lines) == 1 else [found], line):
            if type(each) is not dict:
                raise InputError(source, f"line {i}", each, "a JSON object")
            yield i, each


def _columns_of(source: str, line: int, names: list[str], named: dict[str, str]) -> dict[str, str]:
    """Return our name -> that of the file, for the columns that are used."""
    missing = next((theirs for theirs in named.values() if theirs not in names), None)
    if missing is not None:
        raise InputError(source, f"line {line}, columns", ", ".join(names), f"{missing}, which --columns names")
    chosen = {name: name for name in COLUMNS if name in names and not (name in OUTCOMES and {*named} & {*OUTCOMES})}
    chosen |= named
    for ours, theirs in LOGGED:
        if theirs in names and ours not in chosen and (ours == "prompt_id" or not {*chosen} & {*OUTCOMES}):
            chosen[ours] = theirs
    if ACCURACY in names and "reward" in chosen and "reward" not in named:
        chosen["reward"] = ACCURACY
    functions = [name for name in names if name not in (*TRL, *chosen.values())]
    if {*TRL} <= {*names} and not {*chosen} & {*OUTCOMES} and functions:
        if len(functions) > 1:
            expected = f"one reward: choose it with --columns, such as reward={functions[0]}"
            raise InputError(source, f"line {line}, columns", ", ".join(functions), expected)
        chosen["reward"] = functions[0]
    if "prompt_id" not in chosen or {*chosen} & {*OUTCOMES} not in map(set, FORMS):
        likely = {
            MEANT.get(name.lower()) or closest_name(name, COLUMNS, 0.8): name for name in names if name not in COLUMNS
        }
        hint = ",".join(f"{ours}={theirs}" for ours, theirs in likely.items() if ours and ours not in chosen)
        expected = EXPECTED + (f" (do you mean --columns {hint}?)" if hint else "")
        raise InputError(source, f"line {line}, columns", ", ".join(names) or "nothing", expected)
    return chosen


def _name(source: str, line: int, name: Any) -> str:
    """Return the id of a prompt, which may be its whole text."""
    if type(name) is int:
        name = str(name)
    if type(name) is not str or not name:
        raise InputError(source, f"line {line}, field prompt_id", name, "text")
    return name.encode(errors="replace").decode()  # JSON may hold half of a character, which no file can


def _correct(source: str, line: int, record: dict[str, Any], rollouts: int) -> float:
    """Return how many of the rollouts of a visit were correct."""
    field = "correct" if "correct" in record else "pass_rate"
    if rollouts == 0 and record[field] in ("", None):
        return 0.0
    if field == "correct":
        found = TRUTH.get(str(record[field]).lower(), record[field]) if rollouts == 1 else record[field]
        return _number(source, line, field, found, 0, rollouts, "rollouts of the line, ")
    right = rollouts * _number(source, line, field, record[field], 0, 1, "the whole, ")
    return round(right) if abs(right - round(right)) <= 0.005 * rollouts else right  # rates have two decimals or more


def _reward(source: str, line: int, record: dict[str, Any]) -> float | None:
    """Return the reward of a single rollout; None if it has none."""
    field = "reward" if "reward" in record else "correct"
    found = record[field]
    if found is None or str(found).lower() in ("", "nan"):
        return None
    if str(found).lower() in TRUTH:
        return TRUTH[str(found).lower()]
    reward = _number(source, line, field, found, -MOST, MOST)
    if field == "correct" and reward not in (0, 1):
        expected = "true or false for one rollout; or beside it a column rollouts: how many there were"
        raise InputError(source, f"line {line}, field correct", found, expected)
    return reward


def _count(source: str, line: int, field: str, found: Any) -> int:
    number = _number(source, line, field, found, 0, MOST)
    if number % 1:
        raise InputError(source, f"line {line}, field {field}", found, f"a whole number from 0 to {MOST}")
    return int(number)


def _number(source: str, line: int, field: str, found: Any, least: float, most: float, what: str = "") -> float:
    number = found
    if type(found) is str:
        try:
            number = float(found) if len(found) <= 30 else None
        except ValueError:
            number = None
    if type(number) not in (int, float) or not least <= number <= most:
        raise InputError(source, f"line {line}, field {field}", found, f"a number from {least} to {what}{most}")
    return float(number)


REAL_RUN = "reasoning/grpo_trajectories.csv.xz"  # in the data folder
GROUP = 8  # rollouts of a visit
ABSENT = -1

# Smoothing. Between visits a rate drifts far less than 8 rollouts scatter (E[diff^2] .0259, of which .0258 is
# binomial), so a mean over 10 to 20 visits is right: a normal kernel of 5 visits has the weight of 17. The
# Beta is that of the pool (.30 to .35 and .34 to .71 over the run) and keeps the rates of prompts never
# solved above 0.
KERNEL_VISITS = 5.0
POOL = (0.31, 0.45)


class RealRun(NamedTuple):
    """P prompts over V visits."""

    problem_id: LongArray  # [P]
    correct: IntArray  # [P, V]  ABSENT after the last visit
    rollouts: LongArray | int = GROUP  # [P, V]  of each visit


def read_real_run(path: str | os.PathLike[str] | None = None) -> RealRun:
    """Read the run, from the data folder unless a file is named.

    Raises:
        MissingData: the run is not on this machine.
        InputError: the file is not of this format.
    """
    if path is None:
        path = data_file(REAL_RUN)
    source = os.fspath(path)
    records = list(read_records(source, read_text(source)))
    header = list(records[0][1]) if records else []
    visits = [name for name in header if name.startswith("k") and name[1:].isdigit()]
    if "problem_id" not in header or not visits:
        raise InputError(source, "header", ",".join(header), "columns problem_id and k0, k1, ...")
    ids = [_whole(source, line, "problem_id", row["problem_id"], 10**9) for line, row in records]
    correct = [
        [ABSENT if row[name] == "" else _whole(source, line, name, row[name], GROUP) for name in visits]
        for line, row in records
    ]
    return RealRun(np.array(ids, np.int64), np.array(correct, np.int32).reshape(len(ids), len(visits)))


def true_rates(correct: IntArray, rollouts: LongArray | int = GROUP) -> Array:
    """Return smoothed success rates [P, V] from successes and rollouts [P, V], for each prompt separately."""
    visits = np.arange(correct.shape[1])
    kernel = np.exp(-0.5 * ((visits[:, None] - visits) / KERNEL_VISITS) ** 2)
    seen = correct != ABSENT
    solved = np.where(seen, correct, 0) @ kernel
    tried = np.where(seen, rollouts, 0) @ kernel
    rates: Array = (solved + POOL[0]) / (tried + POOL[0] + POOL[1])
    return rates


def tuning_half(run: RealRun) -> BoolArray:
    """Return the mask of prompts [P] for choosing parameters: even ids. Figures are reported on the others."""
    even: BoolArray = run.problem_id % 2 == 0
    return even


def _whole(source: str, line: int, column: str, cell: str, most: int) -> int:
    if not cell.isdigit() or int(cell) > most:
        raise InputError(source, f"line {line}, column {column}", cell, f"a whole number from 0 to {most}")
    return int(cell)

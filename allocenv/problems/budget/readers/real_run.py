"""Read the published GRPO run: a table with a problem_id column and one column per visit (k0, k1, ...).

The run trained Qwen2.5-Math-1.5B on DSR-sub (One-Shot-RLVR, Apache-2.0). The file has 806 of its 1,209 prompts, each
with 44 to 57 visits of 8 rollouts.
"""

import os
from typing import NamedTuple

import numpy as np

from allocenv.core import BoolArray, IntArray, LongArray
from allocenv.utils.errors import InputError
from allocenv.utils.io import read_text
from allocenv.utils.paths import data_file
from allocenv.utils.tables import read_records

REAL_RUN_FILE = "reasoning/grpo_trajectories.csv.xz"  # in the data folder
GROUP_SIZE = 8
MAX_PROBLEM_ID = 10**9
NO_VISIT = -1


class RecordedRun(NamedTuple):
    """The outcomes of P prompts at up to V visits each."""

    problem_id: LongArray  # [P]
    correct: IntArray  # [P, V]  NO_VISIT after the prompt's last visit
    rollouts: LongArray | int = GROUP_SIZE  # [P, V], or one number for all visits


def read_real_run(path: str | os.PathLike[str] | None = None) -> RecordedRun:
    """Read the published run from the data folder, or another file in the same format.

    Raises:
        FileNotFoundError: the run has not been downloaded.
        InputError: the file has the wrong format.
    """
    source = os.fspath(data_file(REAL_RUN_FILE) if path is None else path)
    records = list(read_records(source, read_text(source)))

    columns = list(records[0][1]) if records else []
    visit_columns = [column for column in columns if column.startswith("k") and column[1:].isdigit()]
    if "problem_id" not in columns or not visit_columns:
        raise InputError(source, "header", ",".join(columns), "columns problem_id and k0, k1, ...")

    problem_ids = np.zeros(len(records), np.int64)
    correct = np.full((len(records), len(visit_columns)), NO_VISIT, np.int32)
    for prompt, (line, cells) in enumerate(records):
        problem_ids[prompt] = _parse_count(source, line, "problem_id", cells["problem_id"], MAX_PROBLEM_ID)
        for visit, column in enumerate(visit_columns):
            if cells[column] != "":
                correct[prompt, visit] = _parse_count(source, line, column, cells[column], GROUP_SIZE)

    return RecordedRun(problem_ids, correct)


def tuning_half(run: RecordedRun) -> BoolArray:
    """Return which prompts, [P], may be used to tune parameters: those with even ids. The others are held out."""
    is_even: BoolArray = run.problem_id % 2 == 0
    return is_even


def _parse_count(source: str, line: int, column: str, cell: str, maximum: int) -> int:
    if not cell.isdigit() or int(cell) > maximum:
        raise InputError(source, f"line {line}, column {column}", cell, f"a whole number from 0 to {maximum}")
    return int(cell)

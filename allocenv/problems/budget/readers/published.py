"""Read the two published data sets, in the form in which `allocenv data get` stores them.

- `grpo`: a GRPO run of Qwen2.5-Math-1.5B (One-Shot-RLVR, arXiv 2504.20571). The file has 806 of its 1,209 prompts, each
  with 44 to 57 visits of 8 rollouts.
- `boinf`: 75 to 160 samples per question from ten reasoning models (Best-of-Infinity, arXiv 2509.21091).
"""

from io import StringIO
from pathlib import Path
from typing import NamedTuple

import numpy as np

from allocenv.core import BoolArray, LongArray
from allocenv.problems.budget.readers.history import NO_SOURCE, RolloutHistory
from allocenv.problems.budget.reward import GRPO_GROUP
from allocenv.utils.errors import InputError
from allocenv.utils.files.io import read_content, read_text
from allocenv.utils.files.tables import read_table

SAMPLE_COLUMNS = np.dtype(
    [
        ("dataset", "S16"),
        ("model", "S32"),
        *((name, int) for name in ("question", "answer", "correct", "tokens", "cut")),
    ]
)


class ModelSamples(NamedTuple):
    """T samples of one model on Q questions."""

    ids: list[str]  # [Q]  the same for all models
    datasets: list[str]  # [Q]
    question: LongArray  # [T]  an index into `ids`
    correct: BoolArray  # [T]  false for a sample that was cut off
    tokens: LongArray  # [T]


def read_grpo_run(path: Path) -> RolloutHistory:
    """Read a table with a column problem_id, and the correct rollouts of each visit in the columns k0, k1, ...

    Raises:
        InputError: the file has another format.
    """
    records = [cells for _, cells in read_table(str(path), read_content(path), ["problem_id"]).records()]
    try:
        ids = [cells["problem_id"] for cells in records]
        visits = sorted(
            (int(column[1:]), prompt, int(cell))
            for prompt, cells in enumerate(records)
            for column, cell in cells.items()
            if column[0] == "k" and column[1:].isdigit() and cell
        )
        step, prompt, correct = np.array(visits).T
    except (KeyError, ValueError) as error:
        raise InputError(str(path), "content", str(error), "the file of `allocenv data get grpo`") from None

    return RolloutHistory(
        ids=ids,
        identities=ids,
        sources=[NO_SOURCE] * len(ids),
        prompt=prompt,
        correct=correct.astype(np.float64),
        rollouts=np.full(len(prompt), GRPO_GROUP),
        tokens=np.zeros(len(prompt), np.int64),
        step=step.astype(np.float64),
        distinct_rewards=(),
        n_unscored=0,
        has_steps=True,
    )


def read_samples(path: Path) -> dict[str, ModelSamples]:
    """Read the samples of each model. Raises InputError if the file has another format."""
    text = read_text(path)
    try:
        table = np.loadtxt(StringIO(text), SAMPLE_COLUMNS, delimiter=",", skiprows=1, ndmin=1)
    except ValueError as error:
        raise InputError(str(path), "content", str(error), "the file of `allocenv data get boinf`") from None

    samples = {}
    for model in sorted(set(table["model"].tolist())):
        rows = table[table["model"] == model]
        index_of: dict[tuple[bytes, int], int] = {}
        question = [index_of.setdefault(key, len(index_of)) for key in rows[["dataset", "question"]].tolist()]

        samples[model.decode()] = ModelSamples(
            ids=[f"{dataset.decode()}-{number}" for dataset, number in index_of],
            datasets=[dataset.decode() for dataset, _ in index_of],
            question=np.array(question),
            correct=(rows["correct"] == 1) & (rows["cut"] == 0),
            tokens=rows["tokens"],
        )
    return samples

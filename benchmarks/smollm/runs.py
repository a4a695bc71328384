"""The runs of the benchmark, and the file that stores them. This module needs neither torch nor transformers."""

import json
from pathlib import Path
from typing import NamedTuple

from allocenv.utils.files.io import write_atomically

MODEL = "HuggingFaceTB/SmolLM2-135M-Instruct"
STORED_RUNS = Path(__file__).with_name("runs.jsonl")

N_STEPS = 120
ROLLOUTS_PER_STEP = 192
N_MEASUREMENTS = 4  # evenly spaced; the last is at the end

# The main rate lies between the best ones of `equal_8` and `equal_3`. It was not tuned for any other method.
MAIN_RATE = 7e-4
LOW_RATE = 2.5e-4
METHODS_BY_RATE = {
    MAIN_RATE: (
        "equal_8",
        "equal_3",
        "retry",
        "retry_one_source",
        "rounds",
        "tuned_retry",
        "value_per_token",
        "agent",
        "mopps",
        "greso",
        "knapsack_rl",
        "gvm",
        "dapo",
        "oracle_rates",
    ),
    LOW_RATE: ("equal_8", "equal_3", "retry", "value_per_token"),
}
#: `Allocator` no longer has the rule `value_per_token` or an agent. Their runs repeat only at their stored commits.
DELETED_METHODS = ("value_per_token", "agent")
MAIN_METHODS = ("equal_3", "retry", "rounds")  # these get twice as many seeds at the main rate


class Run(NamedTuple):
    """The settings of a run. Runs with the same seed have the same held-out questions and initial adapters."""

    method: str
    learning_rate: float
    seed: int


class Outcome(NamedTuple):
    """The results of a run. Accuracies are on held-out questions, and all shares are fractions."""

    greedy: list[float]  # at each measurement
    pass_at_8: list[float]
    mixed_groups: float  # the share of groups with both right and wrong answers
    value: float  # the objective of `budget` on the real outcomes, per 100 rollouts
    cpu_seconds: float
    commit: str | None = None

    # The stored runs of commit a7b8103d did not measure these. With equal groups, the first is `mixed_groups`.
    effective_gradients: float | None = None  # the share of rollouts that are in mixed groups
    sampled: float | None = None  # the final chance that one sample is right
    best_temperature: float | None = None  # for the final pass@8 on the training questions
    tempered_pass_at_8: float | None = None  # the final pass@8 at that temperature


def untrained(seed: int) -> Run:
    """Return the run under which the accuracy before training is stored."""
    return Run("untrained", 0.0, seed)


def read_runs(path: Path) -> dict[Run, Outcome]:
    """Return the finished runs in a file, which need not exist."""
    lines = map(json.loads, path.read_text().splitlines() if path.exists() else [])
    return {Run._make(line.pop(field) for field in Run._fields): Outcome(**line) for line in lines}


def write_runs(path: Path, outcomes: dict[Run, Outcome]) -> None:
    """Write one line for each run."""
    lines = [json.dumps(run._asdict() | outcome._asdict()) for run, outcome in outcomes.items()]
    write_atomically(path, "\n".join(lines) + "\n")

"""The trials of a hyperparameter search, on any engine."""

import math
import traceback
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from allocenv.agents.config import ConfigError, RunConfig
from allocenv.agents.config.overrides import apply_override
from allocenv.agents.files.checkpoint import read_header
from allocenv.agents.training.run_dir import find_checkpoint, read_evaluations
from allocenv.agents.training.validation import ValidationRank
from allocenv.utils.errors import one_line

# The states of a trial
COMPLETE = "complete"
PRUNED = "pruned"
FAILED = "failed"
RUNNING = "running"  # in another process
STOPPED = "stopped"  # before or during its training; the same command resumes it


@dataclass(frozen=True)
class Trial:
    """One training run with hyperparameters sampled from the search ranges."""

    name: str  # the name of the trial's run folder
    state: str
    objective: float | None  # the cost of its chosen checkpoint; infinite if all evaluations had invalid episodes
    step: int | None  # the step of the last evaluation
    values: Mapping[str, Any]  # hyperparameter values by dotted key
    reason: str = ""  # why it has failed


class Search(NamedTuple):
    """All trials of a search so far."""

    trials: list[Trial]
    was_interrupted: bool


def trial_config(config: RunConfig, name: str, values: Mapping[str, Any]) -> RunConfig:
    """Return the config with a trial's name and values. Raises ConfigError if the values are incompatible."""
    tables = config.to_dict()
    tables["name"] = name
    for dotted_key, value in values.items():
        if dotted_key.startswith("params."):  # otherwise the searched value would have no effect on the training
            tables["train_params"].pop(dotted_key.removeprefix("params."), None)
        apply_override(tables, dotted_key, value)

    return RunConfig.from_dict(tables, source=name)


def reason_of_failure(error: Exception) -> str:
    """Return why a trial's values have ended its training; empty if the error is not theirs, and ends the search."""
    if isinstance(error, ConfigError | FloatingPointError):
        return one_line(str(error))

    # Torch has no class of error for probabilities that are no longer numbers.
    *_, (frame, _) = traceback.walk_tb(error.__traceback__)
    is_from_distribution = frame.f_globals.get("__name__") == "torch.distributions.distribution"
    if is_from_distribution and isinstance(error, ValueError) and frame.f_code.co_name == "__init__":
        return "The policy's outputs are no longer valid probabilities, so training has diverged."
    return ""


def grace_steps(config: RunConfig) -> int:
    """Return the steps before which no trial is stopped: `eval_every` if it is set, and otherwise a fifth of all."""
    total_steps = config.train.total_steps
    return min(config.train.eval_every or math.ceil(total_steps / 5), total_steps)


def chosen_cost(run_folder: Path) -> float:
    """Return the cost of the checkpoint that `load` takes from a run; infinity if it had invalid episodes.

    The lowest cost of all evaluations would reward luck, even that of the untrained policy.
    """
    step = read_header(find_checkpoint(run_folder, "best")).step
    evaluation_by_step = {evaluation["step"]: evaluation for evaluation in read_evaluations(run_folder)}

    rank = ValidationRank.of(evaluation_by_step[step])
    return rank.cost if rank.is_valid else math.inf


def as_objective(reported_cost: float) -> float:
    """Return what a `CostCallback` has got as the objective of a trial."""
    return math.inf if math.isnan(reported_cost) else reported_cost


def rank_trials(trials: Iterable[Trial]) -> list[Trial]:
    """Sort the trials by ascending objective, with unscored trials last. Ties keep their order."""
    return sorted(trials, key=lambda trial: (trial.objective is None, trial.objective or 0.0))


def best_trial(trials: Iterable[Trial]) -> Trial | None:
    """Return the completed trial with the lowest objective, if there is one."""
    for trial in rank_trials(trials):
        if trial.state == COMPLETE and trial.objective is not None:
            return trial
    return None

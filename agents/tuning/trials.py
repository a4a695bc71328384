"""The trials of a hyperparameter search. The first has the config's own values, so the others have a baseline."""

import math
import traceback
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from allocenv.agents.config import ConfigError, RunConfig
from allocenv.agents.config.overrides import apply_override, as_entries
from allocenv.problems.registry import PROBLEMS
from allocenv.utils.errors import one_line

# The states of a trial
COMPLETE = "complete"
PRUNED = "pruned"
FAILED = "failed"
RUNNING = "running"
STOPPED = "stopped"  # before or during its training; the same command resumes it


@dataclass(frozen=True)
class Trial:
    """One training run of a search."""

    number: int
    state: str
    values: Mapping[str, Any] = field(default_factory=dict)  # the searched values by dotted key
    objective: float | None = None  # the cost of its chosen checkpoint; infinite if that had invalid episodes
    step: int | None = None  # the step of that checkpoint
    has_learned: bool = False  # whether that checkpoint is better than the initial weights
    reason: str = ""  # why it has failed

    @property
    def name(self) -> str:
        """The name of the trial's run folder."""
        return f"trial-{self.number:04d}"

    @property
    def is_config(self) -> bool:
        """Whether the trial trains the config as it is, even if that lies outside the ranges."""
        return self.number == 0


def own_values(config: RunConfig) -> dict[str, Any]:
    """Return the config's own value for each key of its [search]; None where it has none."""
    entries = as_entries(config.to_dict() | {"train_params": config.params_in_training})
    problem_class = PROBLEMS[config.problem]
    return {key: entries.get(key, getattr(problem_class, key.partition(".")[2], None)) for key in config.search}


def configs_with_data(config: RunConfig) -> Iterator[RunConfig]:
    """Yield the config, and a variant for each choice of a problem's parameter that may name other data."""
    yield config
    for key, search_range in config.search.items():
        names = [choice for choice in search_range.choices if isinstance(choice, str)]
        for name in names if key.startswith(("params.", "train_params.")) else ():
            with suppress(ConfigError):  # a trial with this choice fails
                variant = with_values(config, {key: name})
                variant.make_problem()
                variant.make_validation_problem()
                yield variant


def with_values(config: RunConfig, values: Mapping[str, Any]) -> RunConfig:
    """Return a config in which only these entries differ. Unlike with `--set`, no default follows them."""
    tables = config.to_dict()
    for dotted_key, value in values.items():
        if dotted_key.startswith("params."):  # otherwise the searched value would have no effect on the training
            tables["train_params"].pop(dotted_key.removeprefix("params."), None)
        apply_override(tables, dotted_key, value)

    return RunConfig.from_dict(tables, source=config.name)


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


def rank_trials(trials: Iterable[Trial]) -> list[Trial]:
    """Sort the trials by ascending objective, with unscored trials last. Ties keep their order."""
    return sorted(trials, key=lambda trial: (trial.objective is None, trial.objective or 0.0))


def best_trial(trials: Iterable[Trial]) -> Trial | None:
    """Return the completed trial with the lowest objective, if there is one."""
    for trial in rank_trials(trials):
        if trial.state == COMPLETE and trial.objective is not None:
            return trial
    return None

"""TODO."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from allocenv.agents.config import RunConfig
from allocenv.agents.training.loop import RunResult
from allocenv.agents.training.validation import validation_score
from allocenv.utils.checksums import read_verified

COMPLETE, PRUNED, FAILED, RUNNING = "complete", "pruned", "failed", "running"


@dataclass(frozen=True)
class Trial:
    """Trial of one config."""

    name: str  # of its run folder
    state: str
    objective: float | None  # the lowest `validation_score` of its evaluations
    step: int | None  # of the last evaluation
    values: Mapping[str, Any]  # dotted key -> value


def trial_config(config: RunConfig, name: str, values: Mapping[str, Any]) -> RunConfig:
    """Return the config with these entries and another name. Raises ConfigError if they are incompatible."""
    tables = config.to_dict() | {"name": name}
    for key, value in values.items():
        table, _, entry = key.partition(".")
        tables[table][entry] = value
    return RunConfig.from_dict(tables, name)


def best_score(result: RunResult) -> float:
    """Return the lowest score among the evaluations of a run."""
    return min(map(validation_score, read_verified(result.folder / "results.json")["evaluations"]))


def best_trial(trials: Iterable[Trial]) -> Trial | None:
    """Return the completed trial with the lowest objective; the first one if several are equal."""
    whole = [trial for trial in trials if trial.state == COMPLETE and trial.objective is not None]
    return min(whole, key=lambda trial: trial.objective or 0.0, default=None)

"""The results of an evaluation, with everything needed to check and reproduce them."""

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from typing import Any

import numpy as np


@dataclass(frozen=True)
class Row:
    """The result of one method on one instance."""

    method: str
    instance: str
    start: float  # the objective before any action; NaN if unknown
    objective: float  # the objective after the plan, as computed by the environment
    bound: float  # the lower bound that this method has proven, or -inf
    decisions: int
    legal: bool  # the environment accepted every action
    wall: float  # seconds; NaN if not measured
    cpu: float  # CPU seconds over all threads; NaN if not measured
    seed: int = 0
    limit: float = np.inf  # the time limit, in seconds of the counted clock
    peak_mb: float = np.nan  # peak memory beyond what was in use before, in 10**6 bytes
    metrics: Mapping[str, float] = field(default_factory=dict)  # the problem's metrics at the end
    refused: str = ""  # the first illegal action, and why the environment refused it
    curves: Mapping[str, Sequence[float]] = field(default_factory=dict)  # for charts
    run: int = 0  # the index of the training run, for an agent that was trained with several seeds

    def to_dict(self) -> dict[str, Any]:
        """Return the fields by name."""
        return asdict(self)

    def to_flat_dict(self) -> dict[str, Any]:
        """Return a flat table row, with one column per metric and no curves."""
        values = self.to_dict()
        del values["metrics"], values["curves"]
        return values | {f"metric_{name}": value for name, value in self.metrics.items()}


@dataclass(frozen=True)
class Column:
    """A column in a problem-specific table: a metric's mean over seeds, plus the half-width of its 95 % interval."""

    header: str
    metric: str  # a key of `Row.metrics`
    digits: int = 1
    scale: float = 1.0
    interval: bool = True
    brief: bool = True  # also shown in a terminal, which has room for about five columns


@dataclass(frozen=True)
class Results:
    """The results of all methods on a named instance set of a problem."""

    problem: str
    instances: str  # the name of the set
    objective: str  # a short description of the objective
    rows: Sequence[Row]
    kinds: Mapping[str, str]  # method -> its kind, such as "rule" or "agent"
    warnings: Mapping[str, str] = field(default_factory=dict)  # method -> why its results are not valid
    fingerprints: Mapping[str, str] = field(default_factory=dict)  # instance -> content hash
    params: Mapping[str, Any] = field(default_factory=dict)  # the problem's parameters that differ from the defaults
    provenance: Mapping[str, Any] = field(default_factory=dict)
    pictures: Mapping[str, str] = field(default_factory=dict)  # name of a PNG file beside the results -> caption
    details: Mapping[str, Any] = field(default_factory=dict)  # data specific to this kind of comparison
    columns: tuple[Column, ...] = ()  # a problem-specific table that replaces the default one
    note: str = ""  # an explanation of these columns

    @property
    def methods(self) -> list[str]:
        """The names of the methods, in order of appearance."""
        return methods_of(self.rows)

    @property
    def labels(self) -> list[str]:
        """The labels of the instances, in order of appearance."""
        return list(dict.fromkeys(row.instance for row in self.rows))

    @property
    def seeds(self) -> list[int]:
        """The seeds with which the methods were run."""
        return sorted({row.seed for row in self.rows})

    @property
    def command(self) -> str:
        """The command that produced these results."""
        return str(self.provenance.get("command", ""))

    def n_runs(self, method: str) -> int:
        """Return the number of training runs evaluated for a method."""
        return len({row.run for row in self.rows if row.method == method})

    def final(self) -> "Results":
        """Return the results with only the longest time limit of each method."""
        max_limit: dict[str, float] = {}
        for row in self.rows:
            max_limit[row.method] = max(max_limit.get(row.method, -np.inf), row.limit)

        return replace(self, rows=[row for row in self.rows if row.limit == max_limit[row.method]])


def methods_of(rows: Sequence[Row]) -> list[str]:
    """Return the names of the rows' methods, in order of appearance."""
    return list(dict.fromkeys(row.method for row in rows))

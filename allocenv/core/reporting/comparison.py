"""Problem-specific comparisons of methods on recorded data, such as a trace. `allocenv.evaluation` runs them."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias

import numpy as np

from allocenv.core.reporting.rows import Column, Row, methods_of
from allocenv.core.solving.solver import ORACLE

if TYPE_CHECKING:
    from matplotlib.figure import Figure

Progress: TypeAlias = Callable[[float], None]  # called with the completed fraction of a run


class MethodSpec(NamedTuple):
    """The registry entry for a policy or rule. Methods that see the future must be named `oracle_...`."""

    make: Callable[..., Any]  # builds the method for one run; the arguments depend on the problem
    description: str
    learned: bool = False

    def kind(self, name: str) -> str:
        """Return the kind of the method that is registered under this name: `oracle`, `learned` or `rule`."""
        if name.startswith(ORACLE):
            return "oracle"
        return "learned" if self.learned else "rule"


class MethodResult(NamedTuple):
    """The result of one method with one seed."""

    objective: float  # lower is better
    decisions: int
    metrics: Mapping[str, float]
    curves: Mapping[str, Sequence[float]] = {}  # for charts; stored only for the first seed


class Picture(NamedTuple):
    """A figure with its caption."""

    caption: str
    figure: "Figure"


@dataclass(frozen=True)
class Comparison:
    """A comparison of several methods on the same data, under the same rules.

    Args:
        problem: the problem's name.
        data: a description of the data, for the title of the table.
        origin: where it comes from, such as `synthetic data`.
        fingerprints: the name of the data, with a hash of its content.
        objective: the name of the objective, which is a cost.
        kinds: the kind of each method by name, such as `rule`.
        naive: the method that scores 0.
        rule: the best rule, which scores 1.
        columns: the columns that the table adds to the general ones.
        note: an explanation of these columns.
        details: the settings to store with the results, and under `notes` any sentences to print below the table.
        run: runs the named method with a seed, and reports its progress.
        draw: returns the pictures for the finished rows, keyed by file name.
        prepare: compiles the named method's kernels in advance, so that compilation is not timed.
        complete: returns the rows with cross-row metrics added.
        warn: returns a warning for each method whose results are not valid.
    """

    problem: str
    data: str
    origin: str
    fingerprints: Mapping[str, str]
    objective: str
    kinds: Mapping[str, str]
    naive: str
    rule: str
    columns: tuple[Column, ...]
    note: str
    details: Mapping[str, Any]
    run: Callable[[str, int, Progress], MethodResult]
    draw: Callable[[Sequence[Row]], Mapping[str, Picture]] = lambda rows: {}
    prepare: Callable[[str], object] = lambda method: None
    complete: Callable[[Sequence[Row]], Sequence[Row]] = field(default=list)
    warn: Callable[[Sequence[Row]], Mapping[str, str]] = lambda rows: {}


def leaders(rows: Sequence[Row], always: Sequence[str] = (), count: int = 8) -> list[str]:
    """Return at most `count` methods to plot: those in `always` that were run, then the best of the rest."""

    def mean_objective(method: str) -> float:
        return float(np.mean([row.objective for row in rows if row.method == method]))

    required = [method for method in always if method in methods_of(rows)]
    others = [method for method in methods_of(rows) if method not in required]
    return [*required, *sorted(others, key=mean_objective)][:count]

"""TODO."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias

import numpy as np

from allocenv.core.results import Results, Row
from allocenv.core.solver import ORACLE

if TYPE_CHECKING:
    from matplotlib.figure import Figure


def leaders(results: Results, always: Sequence[str] = (), count: int = 8) -> list[str]:
    """Return the methods to draw, at most `count`: those in `always`, then the best others."""
    means = {name: np.mean([r.objective for r in results.rows if r.method == name]) for name in results.methods}
    ranked = sorted(means, key=lambda name: float(means[name]))
    kept = [name for name in always if name in means]
    return [*kept, *(name for name in ranked if name not in kept)][:count]


Progress: TypeAlias = Callable[[float], None]  # receives the share of a run that is done


class MethodSpec(NamedTuple):
    """Registry entry of a policy or rule. Names of those that know the future begin with `oracle_`."""

    make: Callable[..., Any]  # creates it for one run; its arguments depend on the problem
    description: str
    learned: bool = False
    trained_before: bool = False  # on the first half of the data, so that only the second half is valid for evaluation

    def kind(self, name: str) -> str:
        """Return the kind of the method: `oracle`, `agent` or `rule`."""
        return "oracle" if name.startswith(ORACLE) else "agent" if self.learned else "rule"


class Run(NamedTuple):
    """Result of one method with one seed."""

    objective: float  # minimised
    decisions: int
    metrics: Mapping[str, float]
    curves: Mapping[str, Sequence[float]] = {}  # for charts; stored for the first seed


class Picture(NamedTuple):
    """Figure with its caption."""

    caption: str
    figure: "Figure"


@dataclass(frozen=True)
class Comparison:
    """Methods on the same data, under the same rules."""

    results: Results  # without rows; its `kinds` name the methods, its `columns` are those of the table
    run: Callable[[str, int, Progress], Run]  # method, seed
    draw: Callable[[Results], Mapping[str, Picture]] = lambda results: {}  # file name -> picture
    prepare: Callable[[str], object] = lambda method: None  # compiles what it needs
    complete: Callable[[Sequence[Row]], Sequence[Row]] = field(default=list)  # adds figures that compare rows
    warn: Callable[[Sequence[Row]], Mapping[str, str]] = lambda rows: {}  # method -> why its figures do not count

"""The rows that an evaluation measures, and the columns in which a problem shows them."""

import base64
import zlib
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from typing import Any

import numpy as np

from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.core.types import IntArray
from allocenv.utils.frozen import FrozenDict


@dataclass(frozen=True)
class Row:
    """The result of one method on one instance."""

    method: str
    instance: str
    start: float  # the objective before any action; NaN if unknown
    objective: float  # the objective after the plan, as computed by the environment
    bound: float  # the lower bound that this method has proven, or -inf
    decisions: int | None  # None if they are not counted, as for a policy that runs inside the simulator
    legal: bool  # the environment accepted every action
    wall: float  # seconds; NaN if not measured
    cpu: float  # CPU seconds over all threads; NaN if not measured
    seed: int = 0
    limit: float = np.inf  # the time limit, in seconds of the counted clock
    peak_mb: float = np.nan  # peak memory beyond what was in use before, in 10**6 bytes
    metrics: Mapping[str, float] = field(default_factory=dict)  # the problem's metrics at the end
    refused: str = ""  # the first illegal action, and why the environment refused it
    curves: Mapping[str, Sequence[float]] = field(default_factory=dict)  # for charts
    proven: bool = False  # the method has proven its plan optimal
    out_of_time: bool = False  # the time limit has stopped the method
    run: int = 0  # the index of the training run, for an agent that was trained with several seeds
    total_reward: float = field(default=np.nan, compare=False)  # the episode's return, for TensorBoard; never saved
    traceback: str = field(default="", compare=False)  # set if a bug has stopped the method; never saved
    packed_plan: str = field(default="", compare=False, repr=False)  # see `pack_plan`; not in results.json

    def __post_init__(self) -> None:
        # A user's `metrics` and `curves` may hold NumPy's numbers, which JSON does not take.
        vars(self)["metrics"] = FrozenDict({name: float(value) for name, value in self.metrics.items()})
        vars(self)["curves"] = {name: np.asarray(values).tolist() for name, values in self.curves.items()}

    @property
    def plan(self) -> IntArray | None:
        """The actions [n, 2]; None if the method takes none, or the row comes from a result file."""
        if not self.packed_plan:
            return None
        return np.frombuffer(zlib.decompress(base64.b64decode(self.packed_plan)), "<i4").reshape(-1, 2).copy()

    def converted(self, label: ObjectiveLabel) -> Row:
        """Return the row with its objectives changed from costs to their natural sign, or back."""
        return replace(
            self,
            start=label.natural(self.start),
            objective=label.natural(self.objective),
            bound=label.natural(self.bound),
            metrics=label.convert(self.metrics),
        )

    def to_dict(self) -> dict[str, Any]:
        """Return the fields by name."""
        return asdict(self)

    def to_flat_dict(self) -> dict[str, Any]:
        """Return a flat table row, with one column per metric and no curves."""
        values = self.to_dict()
        del values["metrics"], values["curves"], values["total_reward"], values["traceback"], values["packed_plan"]
        return values | {f"metric_{name}": value for name, value in self.metrics.items()}


@dataclass(frozen=True)
class Column:
    """A column in a problem-specific table: a metric's mean over seeds, plus the half-width of its 95% interval."""

    header: str
    metric: str  # a key of `Row.metrics`
    digits: int = 1
    scale: float = 1.0
    interval: bool = True
    brief: bool = True  # also shown in a terminal, which has room for about five columns
    is_main: bool = False  # shown there even without the details, beside the objective
    is_absolute: bool = False  # independent of the other rows: shown even if all agree, and `compare` may join tables


def pack_plan(actions: IntArray) -> str:
    """Return actions [n, 2] as a short text. Rows travel as JSON, and a trace's plan has many thousands of actions."""
    return base64.b64encode(zlib.compress(np.asarray(actions, "<i4").tobytes())).decode()


def methods_of(rows: Sequence[Row]) -> list[str]:
    """Return the names of the rows' methods, in order of appearance."""
    return list(dict.fromkeys(row.method for row in rows))

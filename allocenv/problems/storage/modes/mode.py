"""What `Storage` needs to know about a mode."""

from collections.abc import Callable
from typing import Any, NamedTuple

from allocenv.core import FeatureNames, IntArray, Outcome
from allocenv.problems.storage.episode import BatchState, EpisodeParams
from allocenv.problems.storage.simulator.heat_settings import HeatSettings
from allocenv.problems.storage.simulator.system import CompiledSystem
from allocenv.problems.storage.simulator.trace import Requests, Trace

#: The read-only arrays that a mode computes from a trace. Each mode has its own type.
type Tables = Any
#: (requests, system, params, tables, state, actions, outcome, lo, hi): carries out an action in each row, and observes
type StepKernel = Callable[
    [Requests, CompiledSystem, EpisodeParams, Tables, BatchState, IntArray, Outcome, int, int], None
]


class Mode(NamedTuple):
    """A form of the environment."""

    features: FeatureNames
    n_slots: int
    steps_per_request: int  # at most
    defaults: dict[str, Any]  # the defaults of those parameters of `Storage` that depend on the mode
    tables: Callable[[Trace, CompiledSystem, HeatSettings, int], Tables]  # the last is `EpisodeParams.horizon`
    step: StepKernel

"""Networks that act without torch and without a `Batch`, for episodes of many thousand steps.

A step of a `Batch` and of a policy costs tens of microseconds in Python, and hundreds in torch. A problem with long
episodes can avoid both: it keeps its observation in fixed arrays, and calls a compiled network that is bound to them.

Shapes: S slots, L placements, P features of a placement.
"""

from collections.abc import Callable
from typing import NamedTuple, Protocol, runtime_checkable

from allocenv.core.observation import Observation, Sizes
from allocenv.core.types import BoolArray, FloatArray

#: Returns the most likely slot, and its most likely placement, for what a `LiveObservation` holds at the time.
type Chooser = Callable[[], tuple[int, int]]


class LiveObservation(NamedTuple):
    """All that an agent can observe of one episode. Every step rewrites the arrays in place."""

    obs: Observation  # with one row
    placement_mask: BoolArray  # [S, L]  of each slot
    placement_features: FloatArray  # [S, L, P]


class CompiledNetwork(Protocol):
    """A network with fixed weights whose forward pass is a kernel."""

    def chooser(self, live: LiveObservation, /) -> Chooser:
        """Bind the network to an observation."""


@runtime_checkable
class CompilablePolicy(Protocol):
    """A `Policy` that may be nothing but the most likely actions of a compiled network."""

    def compiled_network(self, sizes: Sizes, /) -> CompiledNetwork | None:
        """Return that network, or None if there is none for observations of these sizes."""

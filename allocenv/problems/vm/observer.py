"""The interface between the problem and its two observations, `observation.py` and `observation_pending.py`."""

from abc import ABC, abstractmethod
from typing import ClassVar, Generic, TypeVar

from allocenv.core import FeatureNames, FloatArray, IntArray, Observation, Sizes
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.model import Dimensions, State
from allocenv.problems.vm.objective import Rules

CacheT = TypeVar("CacheT")


class Observer(ABC, Generic[CacheT]):
    """Computes what an agent sees of a `State`.

    The type parameter is the cache: a NamedTuple of arrays [B, ...] that is kept from one observation to the next.

    Args:
        rules: the objective.
        dims: the dimensions of the states.
    """

    feature_names: ClassVar[FeatureNames]

    def __init__(self, rules: Rules, dims: Dimensions) -> None:
        self.rules = rules
        self.dims = dims

    @property
    def sizes(self) -> Sizes:
        """The sizes of an observation. There is one slot per VM, followed by the stop slot."""
        names = self.feature_names
        return Sizes(
            slots=self.dims.vms + 1,
            bins=self.dims.pms,
            variants=self.dims.variants,
            slot_features=len(names.slots),
            bin_features=len(names.bins),
            context=len(names.context),
            placement_features=len(names.placements),
        )

    @abstractmethod
    def allocate_cache(self, n_rows: int) -> CacheT:
        """Return a cache with room for `n_rows` episodes."""

    @abstractmethod
    def reset_row(self, cache: CacheT, row: int, cluster: Cluster) -> None:
        """Prepare one row of the cache for an episode on the cluster."""

    @abstractmethod
    def observe(self, state: State, cache: CacheT, out: Observation, lo: int, hi: int) -> None:
        """Write the observation of the rows `lo` to `hi - 1` into `out`, which starts as `Observation.zeros`."""

    @abstractmethod
    def placement_features(
        self, state: State, cache: CacheT, slots: IntArray, out: FloatArray, lo: int, hi: int
    ) -> None:
        """Write the features of each legal placement of the chosen slots [B] into `out`, [B, N * V, P]."""

    @abstractmethod
    def check(self, state: State, cache: CacheT, row: int) -> None:
        """Raise ValueError if the row's cache differs from one computed from scratch."""

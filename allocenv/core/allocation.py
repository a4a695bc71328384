"""The resource state of a single episode, for the state of an `EpisodeProblem`."""

from typing import NamedTuple

import numpy as np
from numpy.typing import ArrayLike

from allocenv.core.resource_state import ResourceState
from allocenv.core.types import BoolArray, IntArray, LongArray


class Allocation(NamedTuple):
    """Which bin holds each of M items, and what is free in each of N bins. All amounts are integers.

    With R resources, amounts have an axis for them, and with one they have none. Create it with `of`.

    Attributes:
        rows: the `ResourceState` behind it, whose only row is this episode.
    """

    rows: ResourceState

    @classmethod
    def of(cls, demand: ArrayLike, capacity: ArrayLike) -> Allocation:
        """Return an allocation in which all items are unplaced.

        Args:
            demand: the demand of each item: [M] for one resource, or [M, R].
            capacity: the capacity of each bin: [N] for one resource, or [R, N].

        Raises:
            ValueError: an array has another shape, or an amount is not an integer from 0 to 2**31 - 1.
        """
        if np.ndim(demand) > 2:
            raise ValueError(f"demand: expected [items] or [items, resources], got the shape {np.shape(demand)}.")
        return cls(ResourceState.of(demand, capacity))

    @property
    def demand(self) -> IntArray:
        """The demand of each item, [M] or [M, R]."""
        return self._by_resource(self.rows.demand[0, :, 0].T).T

    @property
    def capacity(self) -> IntArray:
        """The capacity of each bin, [N] or [R, N]."""
        return self._by_resource(self.rows.capacity[0])

    @property
    def free(self) -> IntArray:
        """What each bin has left, [N] or [R, N]."""
        return self._by_resource(self.rows.free(0))

    @property
    def bin_of(self) -> IntArray:
        """The bin of each item, or -1, [M]."""
        bins: IntArray = self.rows.bin_of[0]
        return bins

    @property
    def n_held(self) -> IntArray:
        """The number of items in each bin, [N]."""
        counts: IntArray = self.rows.n_held[0]
        return counts

    @property
    def unplaced(self) -> LongArray:
        """The items that are in no bin, in ascending order."""
        return self.rows.unplaced(0)

    def bins_with_room(self, item: int) -> BoolArray:
        """Return which bins have room for an item, [N].

        Args:
            item: the index of the item.
        """
        return self.rows.bins_with_room(0, item)

    def assign(self, item: int, bin_index: int) -> None:
        """Put an item into a bin, and take it out of the one that held it. Capacities are not checked.

        Args:
            item: the index of the item.
            bin_index: the index of its new bin.
        """
        self.rows.assign(0, item, bin_index)

    @staticmethod
    def _by_resource(amounts: IntArray) -> IntArray:
        return amounts[0] if len(amounts) == 1 else amounts

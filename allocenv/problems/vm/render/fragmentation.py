"""The free amounts of a cluster before and after its migrations, in terms of the objective's first chunk.

The free amount of each cell (NUMA node, GPU, or the whole machine) consists of whole chunks and a *remainder* that no
chunk can use. `figure.py` and the planning tool show both.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import BoolArray, IntArray, LongArray
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.cluster.units import UNITS
from allocenv.problems.vm.model import State
from allocenv.problems.vm.reward.objective import ON_HOST, CompiledObjective, chunks_in, resource_of, term_rows

UNIT_NAMES = {"cpu": "core", "memory": "GiB", "gpu": "GPU"}
MAX_BINS = 16  # in the remainder histogram


class FragmentationView(NamedTuple):
    """The free amount of the first term's resource on each of K cells and N machines, in stored units."""

    before: LongArray  # [K, N]
    after: LongArray  # [K, N]
    has_cell: BoolArray  # [K, N]
    active: BoolArray  # [N]
    chunk: int  # the amount that one chunk takes from a cell
    cells_per_chunk: int  # ON_HOST for a host-level resource
    unit: int  # the stored amount of one core (GiB, GPU)
    unit_name: str
    cells_name: str  # in the plural, such as "NUMA nodes"
    n_moves: int

    @property
    def chunk_size(self) -> int:
        """The amount that one chunk takes over all its cells."""
        return self.chunk * max(self.cells_per_chunk, 1)

    @property
    def chunk_name(self) -> str:
        """The size of a chunk as an adjective, such as "16-core"."""
        name = f"{self.chunk_size / self.unit:g}-{self.unit_name}"
        return f"{name} (on two cells)" if self.cells_per_chunk == 2 else name

    @property
    def units_name(self) -> str:
        """The unit in the plural."""
        return self.unit_name if self.unit_name == "GiB" else f"{self.unit_name}s"

    def count_chunks(self, free: LongArray) -> int:
        """Return how many chunks fit on the active machines, given `before` or `after`."""
        return int(chunks_in(free[:, self.active], self.chunk, self.cells_per_chunk).sum())

    def fragment_rate(self, free: LongArray) -> float:
        """Return the fraction of the free amount on active machines that no chunk can use (VMR2L, section 3)."""
        total = int(free[:, self.active].sum())
        return 1.0 - self.count_chunks(free) * self.chunk_size / total if total else 0.0

    def fragments(self, free: LongArray) -> LongArray:
        """Return the free amount of each active machine that no chunk can use."""
        n_chunks = chunks_in(free[:, self.active], self.chunk, self.cells_per_chunk)
        fragments: LongArray = free[:, self.active].sum(axis=0) - n_chunks * self.chunk_size
        return fragments

    def remainders(self, free: LongArray) -> LongArray:
        """Return the remainder of each cell, zero on inactive machines: [K, N]."""
        return np.where(self.has_cell & self.active, free % self.chunk, 0)

    def histogram(self, free: LongArray) -> LongArray:
        """Count the cells of active machines by their remainder. The first bin holds those without one."""
        n_bins = len(self.bin_labels())
        remainders = self.remainders(free)[self.has_cell & self.active]
        bins = -(-remainders // self._bin_width())  # ceiling division
        return np.bincount(np.minimum(bins, n_bins - 1), minlength=n_bins)

    def bin_labels(self) -> list[str]:
        """Return the upper edge of each bin of the histogram, in units."""
        width = self._bin_width()
        last_bin = max(_divide_up(self.chunk - width, width), 1)
        number_format = "g" if width % self.unit == 0 else ".2g"
        return [f"{i * width / self.unit:{number_format}}" for i in range(last_bin + 1)]

    def _bin_width(self) -> int:
        """Return the width of a bin: whole units if the chunk is at least four units large."""
        if self.chunk >= 4 * self.unit:
            return self.unit * _divide_up(self.chunk, MAX_BINS * self.unit)
        return _divide_up(self.chunk, MAX_BINS)


def view_of_clusters(before: Cluster, weights: CompiledObjective, after: Cluster) -> FragmentationView:
    """Return the view of a cluster and of the same cluster after its migrations."""
    return _make_view(
        weights, before, before.capacity, before.used, after.used, before.active, count_moved(before, after)
    )


def view_of_row(weights: CompiledObjective, state: State, row: int, example: Cluster) -> FragmentationView:
    """Return the view of a row of a batch, at the start of its episode and now.

    Args:
        example: any cluster of the problem, used only for its resource names.
    """
    alloc = state.alloc
    n_pms = int(alloc.n_bins[row])
    return _make_view(
        weights,
        example,
        capacity=alloc.capacity[row, :, :n_pms],
        used_before=_used_at_start(state, row)[:, :n_pms],
        used_after=alloc.used[row, :, :n_pms],
        active=state.active[row, :n_pms],
        n_moves=int(state.n_moves[row]),
    )


def count_moved(before: Cluster, after: Cluster) -> int:
    """Return how many VMs are on another machine or on other cells."""
    return int(((before.bin_of != after.bin_of) | (before.variant_of != after.variant_of)).sum())


def _make_view(
    weights: CompiledObjective,
    example: Cluster,
    capacity: IntArray,
    used_before: LongArray,
    used_after: IntArray | LongArray,
    active: BoolArray,
    n_moves: int,
) -> FragmentationView:
    """Return the view of machines with these amounts of all resources: [R, N]."""
    rows = term_rows(weights, 0)
    resource = resource_of(example, weights, 0)
    cells_per_chunk = int(weights.term_nodes[0])

    if cells_per_chunk == ON_HOST or weights.n_cells == 1:
        cells_name = "machines"
    elif resource == "gpu":
        cells_name = "GPUs"
    else:
        cells_name = "NUMA nodes"

    return FragmentationView(
        before=capacity[rows].astype(np.int64) - used_before[rows],
        after=capacity[rows].astype(np.int64) - used_after[rows],
        has_cell=capacity[rows] > 0,
        active=active,
        chunk=int(weights.term_chunk[0]),
        cells_per_chunk=cells_per_chunk,
        unit=UNITS.get(resource, 1),
        unit_name=UNIT_NAMES.get(resource, resource),
        cells_name=cells_name,
        n_moves=n_moves,
    )


def _used_at_start(state: State, row: int) -> LongArray:
    """Return the resources that the VMs of a row used on each machine at the start of the episode: [R, N]."""
    alloc = state.alloc
    n_vms = int(alloc.n_items[row])
    demands = alloc.demand[row, alloc.shape_of[row, :n_vms], state.home_variant[row, :n_vms]]

    used = np.zeros(alloc.used.shape[1:], np.int64)
    np.add.at(used.T, state.home_bin[row, :n_vms], demands)
    return used


def _divide_up(amount: int, divisor: int) -> int:
    return -(-amount // divisor)

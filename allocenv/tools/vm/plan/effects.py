"""The effects of a single move: on the objective, on free chunks, and on the room of its two machines."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import NamedTuple

from allocenv.core import LongArray
from allocenv.problems.vm.mutable_cluster import MutableCluster
from allocenv.problems.vm.reward.fill import N_PODS
from allocenv.problems.vm.reward.objective import CompiledObjective, chunks_of, term_rows

WHOLE_MACHINE = -1  # cell index that stands for the whole machine


class ChunkChange(NamedTuple):
    """A change in the number of free chunks on a cell or machine, for one objective term."""

    term: int
    pm: int
    cell: int  # or WHOLE_MACHINE
    n_gained: int  # negative for a loss
    free_before: int
    free_after: int


@dataclass(frozen=True)
class MoveEffect:
    """A move that has been carried out. Its arrays have one entry for each row of `Cluster.capacity`."""

    vm: int
    source: int
    source_cells: tuple[int, ...]
    target: int
    variant: int
    gain: float  # decrease of the objective
    chunk_changes: tuple[ChunkChange, ...]
    filled_gain: float  # the increase in what typical pods can fill, in the unit of `workload.fill_scale`
    empties_source: bool
    demand: LongArray  # resources taken on the target
    released: LongArray  # resources freed on the source
    target_free: LongArray  # the target's free resources before the move

    @property
    def chunk_gains(self) -> list[ChunkChange]:
        """The changes that add chunks, highest-weighted term first."""
        return [change for change in self.chunk_changes if change.n_gained > 0]


def apply_move(current: MutableCluster, vm: int, target: int, variant: int) -> MoveEffect:
    """Make a legal move, and return its effects."""
    source = int(current.bin_of[vm])
    source_cells = current.cells(vm)
    released = current.demand(vm, int(current.variant_of[vm]))
    free_before = {pm: current.free[:, pm].copy() for pm in (source, target)}
    objective_before = current.objective()
    fill_before = current.total_fill
    n_typical = max(int(current.coefficients.typical[:, N_PODS].sum()), 1)

    current.move(vm, target, variant)

    return MoveEffect(
        vm=vm,
        source=source,
        source_cells=source_cells,
        target=target,
        variant=variant,
        gain=objective_before - current.objective(),
        chunk_changes=tuple(_chunk_changes(current, free_before)),
        filled_gain=(current.total_fill - fill_before) / n_typical,
        empties_source=source != target and current.n_held[source] == 0,
        demand=current.demand(vm, variant),
        released=released,
        target_free=free_before[target],
    )


def _chunk_changes(current: MutableCluster, free_before: dict[int, LongArray]) -> Iterator[ChunkChange]:
    for term in range(len(current.compiled_objective.term_chunk)):
        if current.coefficients.chunk_gain[term] == 0:  # observed, but not part of the objective
            continue
        for pm, before in free_before.items():
            if current.cluster.active[pm]:
                changes = _compare_chunks(current.compiled_objective, term, pm, before, current.free[:, pm])
                yield from (change for change in changes if change.n_gained)


def _compare_chunks(
    weights: CompiledObjective, term: int, pm: int, before: LongArray, after: LongArray
) -> Iterator[ChunkChange]:
    """Compare the free resources of a machine: cell by cell if a chunk takes one cell, otherwise as a whole."""
    rows = term_rows(weights, term)
    if weights.term_nodes[term] == 1:
        chunk = int(weights.term_chunk[term])
        for cell, row in enumerate(rows):
            n_gained = int(after[row] // chunk - before[row] // chunk)
            yield ChunkChange(term, pm, cell, n_gained, int(before[row]), int(after[row]))
    else:
        n_gained = int(chunks_of(weights, after[:, None])[term, 0] - chunks_of(weights, before[:, None])[term, 0])
        yield ChunkChange(term, pm, WHOLE_MACHINE, n_gained, int(before[rows].sum()), int(after[rows].sum()))

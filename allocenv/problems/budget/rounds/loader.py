"""The data loader: the sources take turns, in proportion to their sizes, at offering their next shuffled prompt.

The agent has no say in this order. One that had, filled whole updates from one source, and a real model then forgot the
other sources.

Axes: B episodes, P prompts, S sources.
"""

from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.core.arrays import copy_padded
from allocenv.core.resource_state import UNPLACED, ResourceState
from allocenv.jit import by_address, kernel
from allocenv.jit.random import hashed_bits

RECENT_TURN_WEIGHT = 0.2  # of the latest turn in `Loader.taken_share`


@by_address
class Loader(NamedTuple):
    """Whose turn it is, and where each source stands in its shuffled order. Only this module writes to it."""

    offering: Annotated[LongArray, "B"]  # the source whose turn it is
    next_turn: Annotated[Array, "B S"]  # the source with the lowest value is next
    n_passes: Annotated[LongArray, "B S"]  # the source's latest turns in a row on which no prompt was taken
    taken_share: Annotated[Array, "B S"]  # the share of its recent turns on which one was
    n_available: Annotated[LongArray, "B S"]  # its prompts that are not in the current update

    order: Annotated[LongArray, "B P"]  # the prompts by source, and shuffled within each
    start: Annotated[LongArray, "B S"]  # of each source in `order`
    size: Annotated[LongArray, "B S"]
    position: Annotated[LongArray, "B S"]  # the prompts that have been taken since the source was shuffled
    n_draws: Annotated[LongArray, "B S"]  # the random numbers that its shuffles have used
    seed: Annotated[Array, "B", np.uint64]


def reset_loader(loader: Loader, row: int, source: LongArray, seed: np.uint64) -> None:
    """Start with the first prompt of each source, given each prompt's source, [P]."""
    sizes = np.bincount(source, minlength=loader.size.shape[1])
    loader.size[row] = sizes
    loader.start[row] = np.cumsum(sizes) - sizes
    copy_padded(loader.order[row], np.argsort(source, kind="stable"))

    loader.position[row] = sizes  # so that each is shuffled before its first use
    loader.taken_share[row] = 1.0
    loader.seed[row] = seed
    for array in (loader.next_turn, loader.n_passes, loader.n_draws):
        array[row] = 0


@kernel
def begin_update(loader: Loader, row: int) -> None:
    """Make all prompts available again."""
    for source in range(loader.size.shape[1]):
        loader.n_available[row, source] = loader.size[row, source]
    _find_next_source(loader, row)


@kernel
def take_prompt(loader: Loader, row: int, alloc: ResourceState) -> int:
    """Return the offering source's next prompt that is not in the update yet, and end its turn."""
    source = loader.offering[row]
    prompt = _next_prompt(loader, row, source)
    while alloc.bin_of[row, prompt] != UNPLACED:  # the source has been shuffled during this update
        prompt = _next_prompt(loader, row, source)

    loader.n_available[row, source] -= 1
    loader.n_passes[row, source] = 0
    _end_turn(loader, row, 1.0)
    return prompt


@kernel
def pass_turn(loader: Loader, row: int) -> None:
    """End the offering source's turn without a prompt."""
    loader.n_passes[row, loader.offering[row]] += 1
    _end_turn(loader, row, 0.0)


@kernel
def _end_turn(loader: Loader, row: int, n_taken: float) -> None:
    source = loader.offering[row]
    loader.taken_share[row, source] += RECENT_TURN_WEIGHT * (n_taken - loader.taken_share[row, source])
    loader.next_turn[row, source] += 1.0 / loader.size[row, source]
    _find_next_source(loader, row)


@kernel
def _find_next_source(loader: Loader, row: int) -> None:
    earliest_turn = np.inf
    for source in range(loader.size.shape[1]):
        if loader.n_available[row, source] > 0 and loader.next_turn[row, source] < earliest_turn:
            earliest_turn = loader.next_turn[row, source]
            loader.offering[row] = source


@kernel
def _next_prompt(loader: Loader, row: int, source: int) -> int:
    if loader.position[row, source] == loader.size[row, source]:
        _shuffle(loader, row, source)
        loader.position[row, source] = 0

    prompt = loader.order[row, loader.start[row, source] + loader.position[row, source]]
    loader.position[row, source] += 1
    return int(prompt)


@kernel
def _shuffle(loader: Loader, row: int, source: int) -> None:
    """Shuffle a source by the method of Fisher and Yates. Every policy meets the same sequence of orders."""
    order = loader.order[row]
    start = loader.start[row, source]

    for offset in range(loader.size[row, source] - 1, 0, -1):
        bits = hashed_bits(loader.seed[row], source, loader.n_draws[row, source])
        loader.n_draws[row, source] += 1

        first = start + offset
        second = start + bits % (offset + 1)
        order[first], order[second] = order[second], order[first]

"""Turn the `seed` argument of `reset` into per-row random generators."""

import operator
from collections.abc import Sequence
from typing import SupportsIndex, cast

import numpy as np

from allocenv.core import Array
from allocenv.utils.errors import UserError

type Seeds = int | Sequence[int | None] | Array | None


def row_generators(seeds: Seeds, n_rows: int) -> list[np.random.Generator | None]:
    """Return a new generator for each row, or None where a row keeps its generator.

    An integer seeds the whole batch: each row is seeded with `[seed, row]`. A sequence or an array holds a seed or None
    for each row, which then starts like a single environment with that seed.

    Raises:
        UserError: the number of seeds is wrong, or a seed is not a non-negative integer.
    """
    if seeds is None:
        return [None] * n_rows

    shared_seed = batch_seed(seeds)
    if shared_seed is not None:
        return [np.random.default_rng([shared_seed, row]) for row in range(n_rows)]

    row_seeds = list(cast("Sequence[int | None]", seeds))
    if len(row_seeds) != n_rows:
        raise UserError(f"Expected one seed per row, {n_rows}, got {len(row_seeds)}.")
    return [None if seed is None else np.random.default_rng([validate_seed(seed), 0]) for seed in row_seeds]


def batch_seed(seeds: Seeds) -> int | None:
    """Return the seed shared by the whole batch, or None if `seeds` is None or gives per-row seeds."""
    if seeds is None or np.asarray(seeds, object).ndim > 0:
        return None
    return validate_seed(seeds)


def validate_seed(seed: object) -> int:
    """Return the seed as an int. Raises UserError unless it is a non-negative integer."""
    message = f"Expected a seed that is a non-negative integer, got {seed!r}."
    try:
        value = operator.index(cast(SupportsIndex, seed))
    except TypeError:
        raise UserError(message) from None

    if value < 0:
        raise UserError(message)
    return value

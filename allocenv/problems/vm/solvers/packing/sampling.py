"""Random choices for annealing. To save time, one draw of 63 random bits is cut into fields for a whole trial."""

import numpy as np

from allocenv.jit import kernel

INDEX_BITS = 20  # the width of a field that chooses a VM or a machine
THRESHOLD_BITS = 10  # the width of a field that chooses one of THRESHOLDS

#: Quantiles of the exponential distribution. Accepting a loss of at most the temperature times a random one of these
#: is the Metropolis criterion, without a logarithm per trial.
THRESHOLDS = -np.log((np.arange(2**THRESHOLD_BITS) + 0.5) / 2**THRESHOLD_BITS)


@kernel
def bit_field(bits: int, offset: int, width: int) -> int:
    """Return the `width` bits from position `offset` upwards."""
    return (bits >> offset) & ((1 << width) - 1)


@kernel
def choose(bits: int, offset: int, width: int, n_choices: int) -> int:
    """Return a number from 0 to `n_choices - 1`, using a `bit_field`."""
    return (bit_field(bits, offset, width) * n_choices) >> width

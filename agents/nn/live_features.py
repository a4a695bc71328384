"""The test for NaN in a `LiveObservation`, as a kernel: in Python it would take as long as the network."""

from functools import partial

import numpy as np

from allocenv.core import FloatArray
from allocenv.core.observation import validate_finite
from allocenv.core.solving.compiled import Chooser, LiveObservation
from allocenv.jit import direct, kernel


def refusing_non_finite(choose: Chooser, live: LiveObservation) -> Chooser:
    """Return a chooser that first raises UserError if a feature is NaN or infinite."""
    arrays = (live.obs.slots, live.obs.bins, live.obs.context, live.placement_features)
    are_finite = partial(direct(_are_finite, *arrays), *arrays)

    def checked_choose() -> tuple[int, int]:
        if not are_finite():
            validate_finite({**live.obs._asdict(), "placements": live.placement_features})
        return choose()

    return checked_choose


@kernel
def _are_finite(slots: FloatArray, bins: FloatArray, context: FloatArray, placements: FloatArray) -> bool:
    return _is_finite(slots) and _is_finite(bins) and _is_finite(context) and _is_finite(placements)


@kernel
def _is_finite(features: FloatArray) -> bool:
    is_finite = True
    for value in features.flat:
        is_finite &= bool(abs(value) < np.float32(np.inf))
    return is_finite

"""Noticing draws from the global generators of Python and NumPy, which no seed of an environment controls."""

import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import numpy as np
from numpy.random.mtrand import get_bit_generator, set_bit_generator

from allocenv.checker.findings import fault
from allocenv.core import Problem

RANDOMNESS_ADVICE = "Draw all random numbers in `sample_instance`, from its argument `rng`"


@contextmanager
def temporary_global_rngs() -> Iterator[None]:
    """Restore both generators after the block. In it, NumPy's is one whose state is much faster to read."""
    python_state = random.getstate()
    numpy_state = np.random.get_state(legacy=False)  # noqa: NPY002
    bit_generator = get_bit_generator()

    set_bit_generator(np.random.PCG64(0))
    try:
        yield
    finally:
        random.setstate(python_state)
        set_bit_generator(bit_generator)
        np.random.set_state(numpy_state)  # noqa: NPY002


def call_without_global_rng(
    problem: Problem, method: str, function: Callable[..., Any], *arguments: Any, advice: str = RANDOMNESS_ADVICE
) -> Any:
    """Return the function's result. Call this within `temporary_global_rngs`.

    Raises:
        ProblemError: the function has used a global generator. The message blames the given method.
    """
    python_state = random.getstate()
    numpy_state = get_bit_generator().state
    result = function(*arguments)

    if random.getstate() != python_state:
        raise fault(problem, method, "it uses the global generator of the module `random`", advice)
    if get_bit_generator().state != numpy_state:
        raise fault(problem, method, "it uses the global generator of `np.random`", advice)
    return result

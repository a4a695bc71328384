"""The state of the global random generators of Python, NumPy and torch. Stable-Baselines3 draws from them."""

import random
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import numpy as np


def get_rng_state() -> dict[str, Any]:
    """Return the state of all global generators. Torch has none before it is imported."""
    state: dict[str, Any] = {"python": random.getstate(), "numpy": np.random.get_state()}  # noqa: NPY002
    if torch := sys.modules.get("torch"):
        state["torch"] = torch.get_rng_state()
        if _uses_cuda():  # asking would start CUDA, which takes memory and fails in a forked child
            state["cuda"] = torch.cuda.get_rng_state_all()
    return state


def set_rng_state(state: Mapping[str, Any]) -> None:
    """Restore the result of `get_rng_state`."""
    random.setstate(state["python"])
    np.random.set_state(state["numpy"])  # noqa: NPY002
    if "torch" in state:
        import torch

        torch.set_rng_state(state["torch"])
        if "cuda" in state and _uses_cuda():
            torch.cuda.set_rng_state_all(state["cuda"][: torch.cuda.device_count()])


def _uses_cuda() -> bool:
    """Return whether CUDA has started. A run on a GPU starts it by building its network."""
    return bool(sys.modules["torch"].cuda.is_initialized())


@contextmanager
def preserve_rng_state() -> Iterator[None]:
    """Restore the global generators after the block, so that its draws do not affect training."""
    state = get_rng_state()
    try:
        yield
    finally:
        set_rng_state(state)

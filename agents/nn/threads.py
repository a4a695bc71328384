"""Torch's threads. Their number belongs to the whole process, so the host program gets its own back."""

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager

import torch


@contextmanager
def torch_threads(n_threads: int) -> Iterator[None]:
    """Run torch on this many threads within the block."""
    n_previous = torch.get_num_threads()
    torch.set_num_threads(n_threads)
    try:
        yield
    finally:
        torch.set_num_threads(n_previous)


def one_thread() -> AbstractContextManager[None]:
    """Run torch on one thread, for inference. More threads are slower on such small inputs, and round differently."""
    return torch_threads(1)

"""Compiling environments on the cores that are idle while `train` checks its configs, one after another.

The helpers only fill the cache of kernels, whose locks keep two processes from compiling the same one. So nothing
depends on them. This module imports no torch, and they start quickly.
"""

import logging
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from allocenv.problems.registry import REGISTRY, split_form
from allocenv.utils.processes.workers import Workers, allowed_processes, default_processes
from allocenv.wrappers.single import make


@contextmanager
def compiling_ahead(problem_names: Iterable[str], processes: int | None) -> Iterator[None]:
    """Within the block, compile the built-in ones of these problems, from the last on. The caller takes the first."""
    names = [name for name in dict.fromkeys(problem_names) if split_form(name)[0] in REGISTRY]
    n_helpers = allowed_processes(min(processes or default_processes(), len(names))) - 1
    if n_helpers < 1:
        yield
        return

    with Workers(take_one_decision, n_helpers) as helpers:
        for name in reversed(names):
            helpers.submit(name)
        yield


def take_one_decision(problem_name: str) -> None:
    """In a helper, call the kernels of an environment."""
    logging.disable()  # the parent says that it compiles

    env = make(problem_name)
    obs, _ = env.reset(seed=0)
    for _ in range(2):
        obs, *_ = env.step(obs["action_mask"].argmax())

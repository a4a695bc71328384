"""The time limit of one stage of `check_problem`.

`train` and `evaluate` share some of its checks, and give them no limit, since their results must depend on no clock.
"""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass

CHECK_SECONDS = 30.0  # the default for all stages together


@dataclass
class TimeLimit:
    """A deadline in the CPU time of this process."""

    deadline: float
    has_cut_work: bool = False


_limit: ContextVar[TimeLimit | None] = ContextVar("time_limit", default=None)


@contextmanager
def time_limit(seconds: float) -> Iterator[TimeLimit]:
    """Let `has_time` return False once the block has taken this much CPU time."""
    limit = TimeLimit(time.process_time() + seconds)
    token = _limit.set(limit)
    try:
        yield limit
    finally:
        _limit.reset(token)


def has_time() -> bool:
    """Return whether a check may begin a further piece of work."""
    limit = _limit.get()
    if limit is None or time.process_time() < limit.deadline:
        return True

    limit.has_cut_work = True
    return False

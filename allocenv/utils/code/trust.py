"""The user's permission to run code that came with a run, a model card or a config. See SECURITY.md."""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

_is_trusted = ContextVar("is_code_trusted", default=False)


@contextmanager
def trust_code() -> Iterator[None]:
    """Within this block, runs, model cards and configs may run the code that is stored with them.

    Without it, they can name only classes that are installed, in the working folder, or imported already. On the
    command line, write `allocenv --trust-code COMMAND`. Read the code first: it can do all that you can.

    Example::

        with allocenv.trust_code():
            agent = allocenv.load("download")
    """
    token = _is_trusted.set(True)
    try:
        yield
    finally:
        _is_trusted.reset(token)


def is_code_trusted() -> bool:
    """Return whether the caller is within `trust_code`."""
    return _is_trusted.get()

"""Messages from code that runs many times."""

import logging
from functools import cache

_log = logging.getLogger(__name__)


@cache
def warn_once(message: str) -> None:
    """Log a warning, unless this process has logged the same one before."""
    _log.warning(message)

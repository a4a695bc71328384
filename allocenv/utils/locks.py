"""TODO."""

from pathlib import Path
from typing import IO


def hold_lock(path: Path, wait: bool = False) -> IO[str] | None:
    """Return the file, locked until it is closed or this process ends; None if another process holds the lock.

    `wait`: wait until the lock is free. On systems and disks without such locks nothing is locked.
    """
    file = open(path, "w")  # noqa: SIM115
    try:
        import fcntl  # not on Windows

        fcntl.flock(file, fcntl.LOCK_EX | (0 if wait else fcntl.LOCK_NB))
    except BlockingIOError:
        file.close()
        return None
    except (ImportError, OSError):
        pass
    return file

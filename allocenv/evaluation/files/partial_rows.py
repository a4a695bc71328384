"""The finished rows of an evaluation that is still running, so that a failure or a kill does not lose them."""

import time
from contextlib import suppress
from pathlib import Path

from allocenv.core.reporting.rows import Row
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.evaluation.files.result_files import rows_csv
from allocenv.utils.errors import WriteError
from allocenv.utils.files.io import write_atomically

PARTIAL_FILE = "rows.partial.csv"
MIN_PAUSE_SECONDS = 1.0
MAX_TIME_SHARE = 0.02  # for writing, since the whole file is written each time


class PartialRows:
    """The rows so far. They are written as they arrive, with the columns of rows.csv, and are never read again.

    Args:
        folder: the evaluation's output folder; None to keep the rows only in memory.
        label: the objective, which the file has with its natural sign.
    """

    def __init__(self, folder: Path | None, label: ObjectiveLabel) -> None:
        self.rows: list[Row] = []
        self.file = None if folder is None else folder / PARTIAL_FILE
        self._label = label
        self._next_write = time.monotonic() + MIN_PAUSE_SECONDS

    def add(self, row: Row) -> None:
        """Keep a row, and write the file if that is due."""
        self.rows.append(row)

        start_time = time.monotonic()
        if start_time >= self._next_write:
            self.write()
            self._next_write = start_time + max(MIN_PAUSE_SECONDS, (time.monotonic() - start_time) / MAX_TIME_SHARE)

    def write(self) -> bool:
        """Write the rows, and return whether the file now has them. A full disk must not end the evaluation."""
        if self.file is not None and self.rows:
            with suppress(WriteError):
                write_atomically(self.file, rows_csv([row.converted(self._label).to_flat_dict() for row in self.rows]))
                return True
        return False

    def remove(self) -> None:
        """Delete the file, once the whole results have been written."""
        if self.file is not None:
            self.file.unlink(missing_ok=True)

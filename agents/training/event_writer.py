"""A TensorBoard writer that writes in the caller's thread.

TensorBoard's own writer has a background thread, where a full disk ends in a traceback that the caller cannot catch.
"""

import io
import time
from pathlib import Path
from typing import Any

from tensorboard.compat.proto.event_pb2 import Event, SessionLog
from tensorboard.plugins.hparams.metadata import EXPERIMENT_TAG
from tensorboard.summary.writer.record_writer import RecordWriter
from torch.utils.tensorboard import FileWriter, SummaryWriter

from allocenv.agents.training.event_file import FILE_PREFIX
from allocenv.utils.files.io import append, writing

FILE_VERSION = "brain.Event:2"


class EventWriter(SummaryWriter):
    """A `SummaryWriter` whose `flush` and `close` raise WriteError. It creates no file until it has an event.

    Args:
        folder: the folder for the event file.
    """

    def __init__(self, folder: Path) -> None:
        self._event_file = _EventFile(folder)
        super().__init__(str(folder))

    def purge_from(self, step: int) -> None:
        """Let TensorBoard drop the events of older files from this step on, once this file has an event."""
        self._event_file.purge_from(step)

    def _get_file_writer(self) -> FileWriter:
        self.file_writer: Any = self._event_file
        self.all_writers: Any = {self.log_dir: self._event_file}
        return self._event_file


class _EventFile(FileWriter):
    def __init__(self, folder: Path) -> None:
        # The base constructor is not called, because it would start the thread. Files are read in the order of names.
        seconds, nanoseconds = divmod(time.time_ns(), 10**9)
        self.path = folder / f"{FILE_PREFIX}{seconds}.{nanoseconds:09d}"
        self._events: list[Event] = []

        self._header = [Event(wall_time=seconds, file_version=FILE_VERSION)]

    def purge_from(self, step: int) -> None:
        # TensorBoard's Python loader ignores the first start of a run, so there are two.
        self._header += 2 * [Event(wall_time=time.time(), step=step, session_log={"status": SessionLog.START})]

    def add_event(self, event: Event, step: int | None = None, walltime: float | None = None) -> None:
        # This record would fix the columns of HParams to one run's. Without it, TensorBoard joins those of all runs.
        if any(value.tag == EXPERIMENT_TAG for value in event.summary.value):
            return

        event.wall_time = time.time() if walltime is None else walltime
        if step is not None:
            event.step = int(step)
        self._events.append(event)

    def flush(self) -> None:
        if not self._events:
            return

        buffer = io.BytesIO()
        for event in [*self._header, *self._events]:
            RecordWriter(buffer).write(event.SerializeToString())
        self._events = []

        with writing(self.path):
            self.path.parent.mkdir(parents=True, exist_ok=True)
            append(self.path, buffer.getvalue(), sync=False)
        self._header = []

    def close(self) -> None:
        self.flush()

"""Training several seeds or agents side by side, each in one worker of a pool.

A pool returns only results, and no signal reaches another machine. So the workers' messages and the request to stop
are files in a temporary folder.
"""

import os
import socket
import sys
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future, wait
from contextlib import nullcontext, redirect_stderr, suppress
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory

from stable_baselines3.common.utils import get_device

from allocenv.agents.config import RunConfig, TrainConfig
from allocenv.agents.engines.nodes import CodeCheck
from allocenv.agents.engines.options import EngineOptions
from allocenv.agents.training.messages import SHARED_LINES
from allocenv.agents.training.signals import StopFile, catch_stop_signals
from allocenv.utils.cores import usable_cores
from allocenv.utils.errors import ArgumentError
from allocenv.utils.io import writing
from allocenv.utils.pool import ChunkResult
from allocenv.utils.trust import is_code_trusted, trust_code
from allocenv.utils.workers import default_processes

POLL_SECONDS = 0.2


def engine_for_runs(engine: EngineOptions, all_settings: Sequence[TrainConfig]) -> EngineOptions | None:
    """Return the engine on which runs with these settings train side by side, or None if they must take turns."""
    if any(get_device(settings.device).type != "cpu" or "cuda" in settings.device for settings in all_settings):
        return None

    n_runs = len(all_settings)
    if engine.engine == "ray":  # a run in a worker has one CPU, so the shards of one run may use more than all the runs
        return engine if all(settings.shards <= n_runs for settings in all_settings) else None

    n_threads = max(settings.cores_per_process for settings in all_settings)
    processes = min(engine.processes or min(default_processes(n_runs), usable_cores() // n_threads), n_runs)
    return EngineOptions(processes=processes) if processes > 1 else None


def train_side_by_side(
    train_fns: Mapping[str, Callable[[], Path]], config: RunConfig, engine: EngineOptions, out: Path
) -> list[Path]:
    """Call functions that each train a run, by name, in an engine's workers. Return the run folders, below `out`.

    After Ctrl-C, SIGTERM or an error of one run, all that are training write a checkpoint, and no further one starts.
    `config` is that of any of them, and names the code that the nodes of a cluster must have.

    Raises:
        KeyboardInterrupt: the training was stopped.
        UserError: a node has other code, or does not share `out`. The errors of the functions are propagated.
    """
    code_check = CodeCheck(config) if engine.engine == "ray" else None
    with writing(out):
        out.mkdir(parents=True, exist_ok=True)
        temporary_folder = TemporaryDirectory(prefix=".runs-", dir=out, ignore_cleanup_errors=True)

    job = RunsJob(train_fns, out / Path(temporary_folder.name).name, code_check)
    with temporary_folder, engine.pool(job) as pool:
        futures = {name: pool.submit([name]) for name in train_fns}
        _follow(job, futures)

        results = [future.result().results[0] for future in futures.values() if future.done()]
        runs = [Path(run) for run in results if run is not None]
        if len(runs) < len(futures):
            advice = "The same command resumes, unless it has --no-resume"
            raise KeyboardInterrupt(f"Stopped: {len(runs)} of {len(futures)} runs are done. {advice}.")
    return runs


@dataclass(frozen=True)
class RunsJob:
    """All that a worker needs to train a run. It is both the `Job` and the `Work` of a pool."""

    train_fns: Mapping[str, Callable[[], Path]]
    message_folder: Path
    code_check: CodeCheck | None  # None for local workers
    working_folder: Path = field(default_factory=Path.cwd)
    is_trusted: bool = field(default_factory=is_code_trusted)

    @property
    def stop_file(self) -> StopFile:
        """The request to all runs to stop."""
        return StopFile(self.message_folder / "stop")

    def log_file(self, name: str) -> Path:
        """Return the file with a run's messages. It exists once the run has started."""
        return self.message_folder / f"{list(self.train_fns).index(name)}.log"

    def prepare(self) -> "RunsJob":
        """Enter the user's working folder, and check that this node has the same code and the output folder."""
        with suppress(OSError):  # absolute paths work without it
            os.chdir(self.working_folder)

        if self.code_check is not None:
            self.code_check.validate_this_node()
        if not self.message_folder.is_dir():
            out = self.working_folder / self.message_folder.parent
            raise ArgumentError(f"`out`: expected a folder on all nodes; {socket.gethostname()} does not share {out}.")
        return self

    def __call__(self, name: str) -> str | None:
        """Train a run. Return its folder, or None if it was stopped."""
        os.environ.pop("FORCE_COLOR", None)  # with this variable, rich would draw a progress bar into the log

        with (
            self.log_file(name).open("a", buffering=1, encoding="utf-8") as log,
            redirect_stderr(log),
            trust_code() if self.is_trusted else nullcontext(),
            self.stop_file.replacing_signals(),
            suppress(KeyboardInterrupt),
        ):
            if not self.stop_file.is_set():
                return str(self.train_fns[name]())
        return None


def _follow(job: RunsJob, futures: Mapping[str, Future[ChunkResult]]) -> None:
    """Print the runs' messages until all have ended. After a stop, do not wait for those that have no worker yet."""
    pending = dict(futures)
    n_lines_read = dict.fromkeys(futures, 0)
    width = max(map(len, futures))
    remarks = set()

    with catch_stop_signals() as stop_requested:
        while pending:
            finished = wait(pending.values(), POLL_SECONDS).done
            if stop_requested.is_set() or any(future.exception() for future in finished):
                job.stop_file.set()

            started = [name for name in pending if job.log_file(name).exists()]
            for name in started:
                *lines, _ = job.log_file(name).read_text(encoding="utf-8", errors="replace").split("\n")
                for line in filter(None, lines[n_lines_read[name] :]):
                    is_shared = line.startswith(SHARED_LINES)
                    if line not in remarks:
                        print(f"{'all' if is_shared else name:{width}} | {line}", file=sys.stderr)
                    if is_shared:
                        remarks.add(line)
                n_lines_read[name] = len(lines)

            awaited = started if job.stop_file.is_set() else list(pending)
            pending = {name: futures[name] for name in awaited if futures[name] not in finished}

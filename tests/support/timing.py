"""A pytest plugin that records how long each test takes: `--times FILE` writes a CSV table, the costliest test first.

pytest's own `--durations` reports wall time, which doubles whenever other stages of CI share the cores. CPU time does
not, and it includes the processes that a test starts.
"""

import csv
import time
from collections.abc import Generator
from contextlib import suppress
from dataclasses import astuple, dataclass, fields
from pathlib import Path

import psutil
import pytest
from numba.core import event

N_SHOWN = 10


@dataclass
class Times:
    """The seconds of one test and its fixtures. `compiling` is the part of `wall` that pytest spent in numba."""

    cpu: float = 0.0
    wall: float = 0.0
    compiling: float = 0.0


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--times", type=Path, metavar="FILE", help="write the CPU time of every test to this CSV file")


def pytest_configure(config: pytest.Config) -> None:
    if path := config.getoption("--times"):
        config.pluginmanager.register(Recorder(path))


def cpu_seconds() -> float:
    """Return the CPU time of this process and all its descendants, whether they have ended or not."""
    this_process = psutil.Process()
    total = 0.0
    for process in (this_process, *this_process.children(recursive=True)):
        with suppress(psutil.Error):  # it has just ended
            times = process.cpu_times()
            total += times.user + times.system + times.children_user + times.children_system
    return total


class Recorder:
    """Measure each test in the process that runs it, and collect the times in the process that reports."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._times: dict[str, Times] = {}
        self._start = Times()

        self._compiler = event.TimingListener()
        event.register("numba:compile", self._compiler)

    def _now(self) -> Times:
        return Times(cpu_seconds(), time.monotonic(), self._compiler.duration if self._compiler.done else 0.0)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self) -> None:
        self._start = self._now()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, call: pytest.CallInfo) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        if call.when == "teardown":  # xdist sends the attributes of a report along with it
            report.times = [end - start for end, start in zip(astuple(self._now()), astuple(self._start), strict=True)]
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.when == "teardown":
            self._times[report.nodeid] = Times(*report.times)

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        ranking = sorted(self._times.items(), key=lambda entry: -entry[1].cpu)

        self._path.parent.mkdir(parents=True, exist_ok=True)
        with self._path.open("w", newline="", encoding="utf-8") as file:
            writer = csv.writer(file)
            writer.writerow([*(field.name for field in fields(Times)), "test"])
            writer.writerows([*(f"{seconds:.2f}" for seconds in astuple(times)), name] for name, times in ranking)

        total = sum(times.cpu for times in self._times.values())
        terminalreporter.section(f"{total:,.0f} CPU seconds; all tests are in {self._path}")
        for name, times in ranking[:N_SHOWN]:
            terminalreporter.line(f"{times.cpu:6.1f} s  {name}")

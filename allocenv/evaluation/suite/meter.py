"""Counting an entry's decisions, and noting the instances that it plays, wherever it does so.

Every environment, copy, `Batch` and rollout ends in the problem's methods `step` and `reset_row`. So the meter wraps
these methods of the problem's class while a run lasts, and nothing else in the library pays for the counting.

The readings are appended to files, which threads and processes can share. An entry's own fork inherits the wrapped
methods. Any other process wraps them when it unpickles the problem, which every environment and `TrainingTask` holds.
"""

import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import fields, is_dataclass
from functools import wraps
from pathlib import Path
from typing import Any, ClassVar

from allocenv.core import Instance, IntArray, Outcome, Problem, State
from allocenv.core.solving.compiled import CompiledNetwork
from allocenv.core.solving.rollout import PlayedEpisode
from allocenv.utils.hashing import fingerprint

DECISIONS_FILE = "decisions"  # has one byte for each
INSTANCES_FILE = "instances"  # has the fingerprint of each episode's instance on a line

_is_resetting: ContextVar[bool] = ContextVar("is_resetting", default=False)


class Meter:
    """The readings of one run in one process. `metering` creates it.

    Args:
        problem_class: the class whose episodes are counted.
        folder: the folder of the files, which all processes of the run share.
    """

    _attached: ClassVar[Meter | None] = None

    def __init__(self, problem_class: type[Problem], folder: Path) -> None:
        self.problem_class = problem_class
        self.folder = folder
        self._exempt_problems: list[Problem] = []

    def __reduce__(self) -> tuple[Any, ...]:
        return _rejoin, (self.problem_class, self.folder)

    @property
    def is_running(self) -> bool:
        """Whether this process is being counted. It is not after the run, or on another machine."""
        return Meter._attached is self and self.folder.is_dir()

    @property
    def decisions(self) -> int:
        """The number of decisions so far, in all processes."""
        return (self.folder / DECISIONS_FILE).stat().st_size

    @property
    def instance_fingerprints(self) -> set[str]:
        """The fingerprints of the instances on which episodes have started so far, in all processes."""
        return set((self.folder / INSTANCES_FILE).read_text().split())

    def exempt(self, problem: Problem) -> None:
        """Leave out the episodes of this very object, which the benchmark plays itself and shows to no entry."""
        self._exempt_problems.append(problem)

    def attach(self) -> None:
        """Begin to count in this process, in place of any other meter."""
        if Meter._attached is not None:
            Meter._attached.detach()

        self._decisions_file = (self.folder / DECISIONS_FILE).open("ab", buffering=0)
        self._instances_file = (self.folder / INSTANCES_FILE).open("ab", buffering=0)

        methods = self._counting_methods()
        self._own_methods = {name: vars(self.problem_class).get(name) for name in methods}
        for name, method in methods.items():
            setattr(self.problem_class, name, method)
        Meter._attached = self

    def detach(self) -> None:
        """Stop counting in this process, and give the class its methods back."""
        if Meter._attached is not self:
            return

        for name, method in self._own_methods.items():
            if method is None:  # it was inherited
                delattr(self.problem_class, name)
            else:
                setattr(self.problem_class, name, method)

        self._decisions_file.close()
        self._instances_file.close()
        Meter._attached = None

    def _counting_methods(self) -> dict[str, Callable[..., Any]]:
        """Return the replacements of the class's methods by name."""
        plain_step = self.problem_class.step
        plain_reset_row = self.problem_class.reset_row
        plain_getstate = self.problem_class.__getstate__
        plain_play_compiled: Any = getattr(self.problem_class, "play_compiled", None)

        @wraps(plain_step)  # so that the check of a user's subclass still finds the method that it inherits
        def step(problem: Problem, state: State, actions: IntArray, out: Outcome, lo: int, hi: int) -> None:
            plain_step(problem, state, actions, out, lo, hi)
            if not _is_resetting.get():  # a problem may step to the agent's first choice
                self._count(problem, hi - lo)

        @wraps(plain_reset_row)
        def reset_row(problem: Problem, state: State, row: int, instance: Instance) -> None:
            token = _is_resetting.set(True)
            try:
                plain_reset_row(problem, state, row, instance)
            finally:
                _is_resetting.reset(token)

            if self._is_counted(problem):
                self._instances_file.write(f"{instance_fingerprint(instance)}\n".encode())

        def play_compiled(problem: Problem, instance: Instance, network: CompiledNetwork) -> PlayedEpisode:
            episode: PlayedEpisode = plain_play_compiled(problem, instance, network)  # it steps without `step`
            self._count(problem, len(episode.actions))
            return episode

        def getstate(problem: Problem) -> dict[str, Any]:
            return plain_getstate(problem) | {"_meter": self}

        methods: dict[str, Callable[..., Any]] = {"step": step, "reset_row": reset_row, "__getstate__": getstate}
        if plain_play_compiled is not None:
            methods["play_compiled"] = play_compiled
        return methods

    def _count(self, problem: Problem, n_decisions: int) -> None:
        if self._is_counted(problem):
            self._decisions_file.write(bytes(n_decisions))

    def _is_counted(self, problem: Problem) -> bool:
        return Meter._attached is self and all(problem is not exempt for exempt in self._exempt_problems)


@contextmanager
def metering(problem_class: type[Problem]) -> Iterator[Meter]:
    """Count the episodes of a problem within the block. The meter can be read only there."""
    with tempfile.TemporaryDirectory(prefix="allocenv-meter-", ignore_cleanup_errors=True) as folder:
        meter = Meter(problem_class, Path(folder))
        meter.attach()
        try:
            yield meter
        finally:
            meter.detach()


def instance_fingerprint(instance: Instance) -> str:
    """Return a hash of an instance without its lists of names, which would take as long to hash as to generate."""
    if not is_dataclass(instance):
        return fingerprint(instance)

    values = [getattr(instance, field.name) for field in fields(instance) if field.compare]
    return fingerprint([value for value in values if not _is_list_of_names(value)])


def _is_list_of_names(value: object) -> bool:
    return type(value) is tuple and len(value) > 0 and isinstance(value[0], str)


def _rejoin(problem_class: type[Problem], folder: Path) -> Meter:
    """Return an unpickled meter, which counts this process too if its run goes on."""
    if Meter._attached is not None and Meter._attached.folder == folder:
        return Meter._attached

    meter = Meter(problem_class, folder)
    if folder.is_dir():
        meter.attach()
    return meter

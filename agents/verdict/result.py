"""What `allocenv.train` returns."""

import os
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from rich.console import Console

from allocenv.agents.verdict.assessment import Assessment, best_of
from allocenv.agents.verdict.text import print_verdicts
from allocenv.core.reporting.score import Verdict
from allocenv.utils.console import printed_text
from allocenv.utils.errors import UserError


@dataclass(frozen=True, repr=False)
class TrainResult:
    """The runs of one call of `train`, with their verdicts. Print it to see what the command prints at its end.

    The result of one problem serves as the path of its best run, as in `allocenv.load(result)`, `Path(result)`,
    `result / "config.toml"` and `f"{result}/config.toml"`. Of several problems, take one from `problems` first.

    Attributes:
        runs: each run's `folder`, `config` and `verdict`, and the `comparison` with the best rule behind that.
    """

    runs: tuple[Assessment, ...]

    @property
    def problems(self) -> dict[str, "TrainResult"]:
        """The result of each problem, by a name such as `vm` or `vm-n_pms=20`."""
        names = dict.fromkeys(run.problem for run in self.runs)
        return {name: TrainResult(tuple(run for run in self.runs if run.problem == name)) for name in names}

    @property
    def best(self) -> Assessment:
        """The run that does best on the validation instances. Raises UserError if there are several problems."""
        first, *others = self.problems
        if others:
            raise UserError(
                f"Expected the runs of one problem, got several. Take one, as in result.problems[{first!r}]."
            )
        return best_of(self.runs)

    @property
    def verdict(self) -> Verdict | None:
        """Whether the `best` run is `"better"` or `"worse"` than the best rule, or `"undecided"`; None if unknown."""
        return self.best.verdict

    def print_to(self, console: Console) -> None:
        """Print the verdicts, and what to use."""
        print_verdicts(console, [result.runs for result in self.problems.values()])

    def __repr__(self) -> str:
        return printed_text(self.print_to)

    def __fspath__(self) -> str:
        return os.fspath(self.best.folder)

    def __format__(self, spec: str) -> str:
        return format(os.fspath(self) if len(self.problems) == 1 else repr(self), spec)

    def __truediv__(self, name: str | os.PathLike[str]) -> Path:
        return self.best.folder / name

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_") or not hasattr(Path, name):
            raise AttributeError(f"{type(self).__name__} has no attribute {name!r}.")
        return getattr(self.best.folder, name)

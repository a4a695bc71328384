"""What `allocenv.train` returns."""

import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from rich.console import Console

from allocenv.agents.engines.rivals import TrainedRun, best_of
from allocenv.core.reporting.score import Verdict
from allocenv.evaluation.conclusion.text import print_validation, print_verdict, summary_of
from allocenv.evaluation.results import Results
from allocenv.utils.display.console import printed_text
from allocenv.utils.errors import UserError


@dataclass(frozen=True, repr=False)
class TrainResult:
    """The runs of one call of `train`. Its `repr` is what the command prints at its end.

    `evaluate` and `plot_curves` take all of its runs. Wherever one run is needed, it is the path of the `best`, as in
    `allocenv.load(result)`, `Path(result)` and `str(result)`. Of several problems, take one from `problems` first.

    Attributes:
        runs: each run's `folder`, `config` and `validation`, which has its `score`.
        evaluations: the `Results` of `evaluate`, for each problem that `train` has tested.
    """

    runs: tuple[TrainedRun, ...]
    evaluations: Mapping[str, Results] = field(default_factory=dict, compare=False)  # they hold measured times

    @property
    def problems(self) -> dict[str, TrainResult]:
        """The result of each problem, by a name such as `vm` or `vm-n_pms=20`."""
        results = {}
        for name in dict.fromkeys(run.problem for run in self.runs):
            evaluations = {name: self.evaluations[name]} if name in self.evaluations else {}
            results[name] = TrainResult(tuple(run for run in self.runs if run.problem == name), evaluations)
        return results

    @property
    def best(self) -> TrainedRun:
        """The run that does best on the validation instances. Raises UserError if there are several problems."""
        first, *others = self.problems
        if others:
            raise UserError(
                f"Expected the runs of one problem, got several. Take one, as in result.problems[{first!r}]."
            )
        return best_of(self.runs)

    @property
    def verdict(self) -> Verdict | None:
        """The verdict of `evaluate` on the `best` run, together with its other seeds; None if it was not tested."""
        results = self.evaluations.get(self.best.problem)
        return None if results is None else summary_of(self.best, results).verdict

    def print_verdicts(self, console: Console) -> None:
        """Print the `evaluations`, and which run or heuristic to use."""
        for name, result in self.problems.items():
            print_verdict(console, result.runs, self.evaluations.get(name))

    def __repr__(self) -> str:
        validation = printed_text(lambda console: print_validation(console, self.runs))
        return f"{validation}\n{printed_text(self.print_verdicts)}".rstrip()

    def __str__(self) -> str:
        return os.fspath(self) if len(self.problems) == 1 else repr(self)

    def __fspath__(self) -> str:
        return os.fspath(self.best.folder)

    def __truediv__(self, name: str | os.PathLike[str]) -> Path:
        return self.best.folder / name

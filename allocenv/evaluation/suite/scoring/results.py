"""The results of the benchmark as users get them: its scores, and the ways to show them."""

from dataclasses import dataclass
from typing import TYPE_CHECKING

from allocenv.evaluation.suite.scoring.scores import BenchmarkScores
from allocenv.evaluation.suite.scoring.tables import print_results
from allocenv.utils.display.console import printed_text

if TYPE_CHECKING:
    import pandas as pd
    from matplotlib.figure import Figure


@dataclass(frozen=True, repr=False)
class BenchmarkResults(BenchmarkScores):
    """The scores of algorithms on the benchmark. `print` shows their tables.

    A score of 0 is the naive method of a task, and 1 its best heuristic. A `track` is `"synthetic"` or `"real"`.
    """

    def __repr__(self) -> str:
        return printed_text(lambda console: print_results(self, console))

    def figure(self) -> "Figure":
        """Return the plot of the scores on each task, their means and their performance profiles."""
        from allocenv.evaluation.suite.scoring.chart import plot_results  # imports matplotlib

        return plot_results(self)

    def curves_figure(self) -> "Figure":
        """Return the plot of the learning curves. Their points are in the `curve` of each record."""
        from allocenv.evaluation.suite.scoring.chart import plot_curves  # imports matplotlib

        return plot_curves(self)

    def to_pandas(self) -> "pd.DataFrame":
        """Return a table with a row for each algorithm, task, seed and track that has a score."""
        import pandas as pd

        rows = [
            {
                "algorithm": record.algorithm,
                "task": record.task,
                "seed": record.seed,
                "track": track,
                "score": score,
                "objective": record.objectives[track],
                "decisions": record.decisions,
                "cpu_seconds": record.cpu_seconds,
            }
            for record in self.records
            for track, score in record.scores.items()
        ]
        return pd.DataFrame(rows)

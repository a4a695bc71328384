"""Evaluate the agents of the worked examples on their public test sets, and store the figures for the results.

    python -m benchmarks.learning.examples SHOP_RUNS UNIFORM_RUNS WEIBULL_RUNS

Each argument is an agent's folder, such as runs/job_shop.JobShop/two_stage. The commands of the tutorials write these;
give them `--seeds 3` and fresh seeds.
It needs the exported examples in the working directory, and the data sets `job_shop` and `bin_packing`.
"""

import json
import sys
from pathlib import Path
from typing import NamedTuple

import allocenv
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.utils.files.io import write_atomically
from benchmarks.pages import overviews


class TestSet(NamedTuple):
    """A public test set of an example, with the result that a paper reports on it."""

    title: str
    data: str
    column: str  # of `Results.to_pandas`
    heuristic: str
    published: str


# The sources are on the examples' pages.
TEST_SETS = (
    TestSet("job shop, SD1: makespan", "job_shop/sd1", "objective", "may_wait", "106.7 (DANIEL)"),
    TestSet("bin packing, OR3: excess", "bin_packing/or3.txt", "excess", "weighted_squares", "3.11% (FunSearch)"),
    TestSet("Weibull 5k: excess", "bin_packing/weibull5k.txt", "excess", "weighted_squares", "0.68% (FunSearch)"),
)


def measure(test_set: TestSet, folder: Path) -> dict[str, object]:
    """Return the figures of the heuristic and of the runs in a folder that have the default name."""
    agent = folder.name
    runs = sorted(folder.glob(f"{agent}-seed*"))
    problem = TrainedAgent.from_run(runs[0]).config.problem
    instances = allocenv.data_file(test_set.data)
    table = allocenv.evaluate(problem, {agent: runs}, against=[test_set.heuristic], instances=instances)

    figures = table.to_pandas()[test_set.column]
    form = "{:.1f}" if test_set.column == "objective" else "{:.2%}"
    return {
        "test set": test_set.title,
        "published": test_set.published,
        "best short heuristic": form.format(figures[test_set.heuristic]).replace("%", " %"),
        "our agent": f"{form.format(figures[agent]).replace('%', ' %')} ({agent})",
        "runs": [run.name for run in runs],
    }


def main() -> None:
    if len(sys.argv) != 1 + len(TEST_SETS):
        sys.exit(__doc__)

    rows = [measure(test_set, Path(folder)) for test_set, folder in zip(TEST_SETS, sys.argv[1:], strict=True)]
    write_atomically(overviews.EXAMPLES_FILE, json.dumps(rows, indent=1) + "\n")
    overviews.main()


if __name__ == "__main__":
    main()

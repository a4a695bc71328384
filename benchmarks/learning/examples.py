"""Evaluate the agents of the worked examples on their public test sets, and store the figures for the results.

    python -m benchmarks.learning.examples SHOP_RUNS [UNIFORM_RUNS [WEIBULL_RUNS]]

Each argument is an agent's folder, such as runs/job_shop.JobShop/two_stage. The commands of the worked examples write
these; give them fresh seeds. A test set without a folder gets only its heuristic's figure.
It needs the exported examples in the working directory, and the data sets `job_shop` and `bin_packing`.
"""

import json
import sys
from itertools import zip_longest
from pathlib import Path
from typing import NamedTuple

import allocenv
from allocenv.utils.files.io import write_atomically
from benchmarks.pages.marks import STORED

RESULTS_FILE = STORED / "examples.json"


class TestSet(NamedTuple):
    """A public test set of an example, with the result that a paper reports on it."""

    title: str
    problem: str
    data: str
    column: str  # of `Results.to_pandas`
    heuristic: str
    published: str


PACKING = "bin_packing:BinPacking"

# The sources are on the page of the worked examples.
TEST_SETS = (
    TestSet("job shop, SD1: makespan", "job_shop:JobShop", "job_shop/sd1", "objective", "may_wait", "106.7 (DANIEL)"),
    TestSet(
        "bin packing, OR3: excess", PACKING, "bin_packing/or3.txt", "excess", "weighted_squares", "3.11% (FunSearch)"
    ),
    TestSet(
        "Weibull 5k: excess", PACKING, "bin_packing/weibull5k.txt", "excess", "weighted_squares", "0.68% (FunSearch)"
    ),
)


def measure(test_set: TestSet, folder: Path | None) -> dict[str, object]:
    """Return the figures of the heuristic and of the runs in a folder that have the default name."""
    runs = sorted(folder.glob(f"{folder.name}-seed*")) if folder else []
    agents = {"agent": runs} if runs else None

    instances = allocenv.data_file(test_set.data)
    table = allocenv.evaluate(test_set.problem, agents, against=[test_set.heuristic], instances=instances)
    figures = table.to_pandas()[test_set.column]
    form = "{:.1f}" if test_set.column == "objective" else "{:.2%}"

    return {
        "test set": test_set.title,
        "published": test_set.published,
        "best short heuristic": f"{form.format(figures[test_set.heuristic])} ({test_set.heuristic})",
        "our agent": form.format(figures["agent"]) if runs else "–",
        "runs": [run.name for run in runs],
    }


def main() -> None:
    folders = [Path(folder) for folder in sys.argv[1:]]
    if not 1 <= len(folders) <= len(TEST_SETS):
        sys.exit(__doc__)

    rows = [measure(test_set, folder) for test_set, folder in zip_longest(TEST_SETS, folders)]
    write_atomically(RESULTS_FILE, json.dumps(rows, indent=1, ensure_ascii=False) + "\n")


if __name__ == "__main__":
    main()

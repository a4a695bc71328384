"""The end of `make demo`: evaluate the runs, write the report, and show what each agent has learned.

python -m docs.demo.finish FOLDER
"""

import io
import re
import sys
from contextlib import redirect_stdout
from pathlib import Path

import allocenv
from allocenv.agents.training.tensorboard import TENSORBOARD_URL
from allocenv.evaluation.report.compare import compare_folders
from allocenv.evaluation.results import Results
from allocenv.evaluation.tables.overview import Overview, overview_of_all, terminal_table
from allocenv.utils.display.console import print_lines, report_console

N_TEST_INSTANCES = 20

#: The columns of the report's summary that the demo shows, with their titles here
COLUMNS = {
    "problem": "problem",
    "objective": "objective",
    "agent": "agent",
    "naive": "naive",
    "heuristic": "heuristic",
    "yours": "this demo",
    "pretrained": "pretrained",
}

#: What the demo leaves out of an agent's name. Otherwise the baselines' columns would give way to it.
NAME_DETAILS = re.compile(r"-seed0| \(step [\d,]+ of [\d,]+\)")


def demo_overview(evaluations: list[Results]) -> Overview:
    """Return the test results of each agent and its baselines, as the report's summary has them."""
    overview = overview_of_all(evaluations)
    rows = [dict(zip(overview.headers, row, strict=True)) for row in overview.rows]
    texts = [[NAME_DETAILS.sub("", row[header]) for header in COLUMNS] for row in rows]
    return Overview(list(COLUMNS.values()), texts, legend=[])


def main(folder: Path) -> None:
    runs_folder = folder / "runs"
    report = folder / "report.html"

    results = allocenv.evaluate(runs_folder, limit=N_TEST_INSTANCES, save=True, processes=1)
    with redirect_stdout(io.StringIO()):  # the table below has the same figures
        compare_folders([runs_folder], reference=None, html=report, markdown=None, latex=None)

    console = report_console()
    print_lines(console, ["", f"Agents trained from scratch, on {N_TEST_INSTANCES} synthetic test instances each:", ""])
    console.print(terminal_table(demo_overview(list(results.problems.values())), console.width))
    print_lines(
        console,
        [
            "",
            "These runs are short. allocenv ships a pretrained agent for each problem.",
            "Full training: allocenv train vm storage task budget",
            f"Report: {report}",
            f"Curves at {TENSORBOARD_URL} with: tensorboard --logdir {runs_folder}",
        ],
    )


if __name__ == "__main__":
    main(Path(sys.argv[1]))

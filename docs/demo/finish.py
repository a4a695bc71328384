"""The end of `make demo`: evaluate the runs, write the report, and show what each agent has learned.

python -m docs.demo.finish FOLDER
"""

import io
import sys
from contextlib import redirect_stdout
from pathlib import Path

import allocenv
from allocenv.agents.files.runs import find_runs
from allocenv.agents.training.summary import score_text
from allocenv.agents.training.tensorboard import TENSORBOARD_URL
from allocenv.agents.training.validation import OBJECTIVE, Validation
from allocenv.evaluation.report.compare import compare_folders
from allocenv.evaluation.report.curves import StoredRun, read_training
from allocenv.problems.registry import usual_order
from allocenv.utils.display.console import print_lines, report_console, summary_table

N_TEST_INSTANCES = 20
HEADERS = ("problem", "agent", "untrained", "after this demo", "pretrained")


def scores_of(run: StoredRun) -> list[str]:
    """Return the run's validation scores before and after training, and the pretrained agent's on those instances."""
    if run.scale is None:  # on so few instances, the heuristic may not be significantly better than the naive baseline
        return ["–"] * 3

    scores = [score_text(run.summary.first_score), score_text(run.summary.score)]
    if run.config.agent != "two_stage":
        return [*scores, "–"]

    validation = Validation.of(run.config)
    pretrained = allocenv.load(f"{run.config.problem}_two_stage")
    pretrained_cost = validation(pretrained.policy(validation.problem))[OBJECTIVE]
    return [*scores, score_text(run.scale.score(pretrained_cost))]


def main(folder: Path) -> None:
    runs_folder = folder / "runs"
    report = folder / "report.html"

    allocenv.evaluate(runs_folder, limit=N_TEST_INSTANCES, save=True, processes=1)
    with redirect_stdout(io.StringIO()):  # the report has these tables too
        compare_folders([runs_folder], reference=None, html=report, markdown=None, latex=None)

    runs = sorted(map(read_training, find_runs(runs_folder)), key=lambda run: usual_order(run.config.problem))
    rows = [[run.config.problem, run.config.agent, *scores_of(run)] for run in runs]

    console = report_console()
    print_lines(
        console, ["", "Validation scores of agents trained from scratch: 0 = naive baseline, 1 = best heuristic."]
    )
    console.print(summary_table("", HEADERS, rows))
    print_lines(
        console,
        [
            "These runs are short. `pretrained` is the two_stage agent that ships with allocenv.",
            "Full training: allocenv train vm storage task budget",
            f"Report: {report}",
            f"Curves at {TENSORBOARD_URL} with: tensorboard --logdir {runs_folder}",
        ],
    )


if __name__ == "__main__":
    main(Path(sys.argv[1]))

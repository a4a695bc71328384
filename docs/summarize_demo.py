"""Say what `make demo` has found, and what to open: python docs/summarize_demo.py FOLDER"""

import sys
from pathlib import Path

from allocenv.agents.training.conclusion import VERDICT_PHRASES
from allocenv.evaluation import kinds
from allocenv.evaluation.analysis.summary import best_rule, summarize
from allocenv.evaluation.files.result_files import read_results
from allocenv.utils.shell import command_line


def main() -> None:
    folder = Path(sys.argv[1])
    results = read_results(folder / "evaluation")
    rule = best_rule(results)

    print(f"\nThe result, on {len(results.labels)} test instances and with one training of each agent:")
    for summary in summarize(results):
        if summary.kind in (kinds.YOURS, kinds.SEARCH):
            verdict = f"{VERDICT_PHRASES[summary.verdict]} the best rule, {rule}, which scores 1"
            print(f"  {summary.method} scores {summary.score.mean:.2f}: {verdict}.")
    print("The search had little time here. In the table of README.md, it has more and beats our agent.")

    tensorboard = command_line(".venv/bin/tensorboard", "--logdir", folder / "runs")
    print(f"The demo has already written the page with charts: open {folder / 'report.html'} in a browser.")
    print(f"To watch the curves: {tensorboard}")


if __name__ == "__main__":
    main()

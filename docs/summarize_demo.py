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

    print(f"\nThe result of the demo is the last table, on {len(results.labels)} test instances:")
    for summary in summarize(results):
        if results.kinds[summary.method] == kinds.YOURS:
            verdict = f"{VERDICT_PHRASES[summary.verdict]} the best rule, {rule}, which scores 1"
            print(f"  {summary.method} scores {summary.score.mean:.2f}: {verdict}.")

    tensorboard = command_line(".venv/bin/tensorboard", "--logdir", folder / "runs")
    print(f"Open {folder / 'report.html'} in a browser, or watch the curves: {tensorboard}")


if __name__ == "__main__":
    main()

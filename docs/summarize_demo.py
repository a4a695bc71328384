"""Say what `make demo` has found, and what to open: python docs/summarize_demo.py FOLDER"""

import sys
from pathlib import Path

from allocenv.agents.verdict.text import VERDICT_PHRASES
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
            verdict = f"{VERDICT_PHRASES[summary.verdict]} the best rule, {rule}"
            print(f"  {summary.method} scores {summary.score.mean:.2f}: {verdict}.")
    print("One training each is too little to rank the two agents; `train --seeds 5` would give five.")
    print("The search had little time here. README.md compares our agent with a longer one.")

    tensorboard = command_line(".venv/bin/tensorboard", "--logdir", folder / "runs")
    print(f"The demo has already written the page with charts: open {folder / 'report.html'} in a browser.")
    print(f"To watch the curves: {tensorboard}")


if __name__ == "__main__":
    main()

"""Say in three lines what `make demo` has found, and what to open: python docs/summarize_demo.py FOLDER"""

import sys
from pathlib import Path

from allocenv.evaluation import kinds
from allocenv.evaluation.result_files import read_results
from allocenv.evaluation.summary import best_rule, summarize

RELATIONS = {"better": "beats", "worse": "is behind", "undecided": "ties with"}


def main() -> None:
    folder = Path(sys.argv[1])
    results = read_results(folder / "evaluation")

    print()
    for summary in summarize(results):
        if results.kinds[summary.method] == kinds.YOURS:
            relation = RELATIONS[summary.verdict]
            print(f"{summary.method} {relation} the best rule, {best_rule(results)}: it scores {summary.score.mean:.2f}, and the rule 1.")
    print(f"Open {folder / 'report.html'}, or watch the curves: .venv/bin/tensorboard --logdir {folder / 'runs'}")


if __name__ == "__main__":
    main()

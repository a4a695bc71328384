"""Write the README's table from the results that its three lines have saved.

allocenv train vm storage task budget
allocenv evaluate runs
python -m benchmarks.pages.three_lines runs
"""

import sys
from pathlib import Path

from allocenv.evaluation.files.result_files import read_results
from allocenv.evaluation.tables.overview import markdown_overview
from benchmarks.pages.marks import ROOT, replace_table


def main(runs: Path) -> None:
    evaluations = [read_results(folder) for folder in sorted(runs.glob("*/~evaluations/*"))]
    if not evaluations:
        sys.exit(f"{runs} holds no evaluations. Run `allocenv evaluate {runs}` first.")
    replace_table(ROOT / "README.md", "three_lines", markdown_overview(evaluations))


if __name__ == "__main__":
    main(Path(sys.argv[1]))

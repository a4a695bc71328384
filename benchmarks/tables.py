"""Write the tables of the READMEs from the results in benchmarks/results.

    python -m benchmarks.tables [--rerun] [NAME...]

The table NAME is made from benchmarks/results/NAME/results.json. It stands in a problem's README.md between the lines
`<!-- NAME:start -->` and `<!-- NAME:end -->`. The table of the front page is written last, from the same results.

To add a table, put its two marks into a README, run `allocenv evaluate ... --out benchmarks/results/NAME` in the root
of the repository, and then run this script.
"""

import argparse
import shlex
import subprocess
import sys
from pathlib import Path

from allocenv.evaluation.result_files import read_results
from allocenv.evaluation.tables import markdown_table
from allocenv.utils.io import write_atomically
from benchmarks import quality_over_time
from benchmarks.headline import ROOT, STORED, headline


def table_names() -> list[str]:
    """Return the names of all stored tables."""
    return sorted(path.name for path in STORED.iterdir() if path.is_dir())


def stored_arguments(name: str) -> list[str]:
    """Return the arguments of the `allocenv` command that produced a table's results."""
    return shlex.split(read_results(STORED / name).command)[1:]


def page_of(name: str) -> Path:
    """Return the problem's README that holds the marks of a table."""
    for page in sorted(ROOT.glob("allocenv/problems/*/README.md")):
        if f"<!-- {name}:start -->" in page.read_text(encoding="utf-8"):
            return page
    raise ValueError(f"Expected <!-- {name}:start --> in the README.md of a problem, but none has it.")


def replace_table(page: Path, name: str, table: str) -> None:
    """Replace the text between the marks of a table. Raises ValueError if the page lacks one of them."""
    start = f"<!-- {name}:start -->"
    end = f"<!-- {name}:end -->"

    before, _, rest = page.read_text(encoding="utf-8").partition(start)
    if end not in rest:
        raise ValueError(f"{page}: expected the marks {start} and {end}.")

    _, _, after = rest.partition(end)
    write_atomically(page, f"{before}{start}\n{table}{end}{after}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", metavar="NAME", help="the tables to write (default: all)")
    parser.add_argument("--rerun", action="store_true", help="run each stored command first; needs an idle machine")
    arguments = parser.parse_args()

    for name in arguments.names or table_names():
        if name not in table_names():
            parser.error(f"expected a table among {', '.join(table_names())}; got {name!r}")
        page = page_of(name)

        if arguments.rerun:
            subprocess.run([sys.executable, "-m", "allocenv", *stored_arguments(name)], cwd=ROOT, check=True)
        replace_table(page, name, markdown_table(read_results(STORED / name)))
        print(f"Written: {name} in {page.relative_to(ROOT)}")

    replace_table(ROOT / "README.md", "headline", headline())
    if set(arguments.names or table_names()) & set(quality_over_time.TITLES):
        quality_over_time.draw_quality_over_time()


if __name__ == "__main__":
    main()

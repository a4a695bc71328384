"""Write the tables of the READMEs from the results in benchmarks/results.

    python -m benchmarks.tables [--rerun] [NAME...]

The table NAME is made from benchmarks/results/NAME/results.json. It stands in a problem's README.md between the lines
`<!-- NAME:start -->` and `<!-- NAME:end -->`.

To add a table, put its two marks into a README, run `allocenv evaluate ... --out benchmarks/results/NAME` in the root
of the repository, and then run this script.
"""

import argparse
import shlex
import subprocess
import sys

from allocenv.evaluation.result_files import read_results
from allocenv.evaluation.tables import markdown_table
from benchmarks import quality_over_time
from benchmarks.pages import ROOT, STORED, page_of, replace_table


def table_names() -> list[str]:
    """Return the names of all stored tables."""
    return sorted(path.name for path in STORED.iterdir() if path.is_dir())


def stored_arguments(name: str) -> list[str]:
    """Return the arguments of the `allocenv` command that produced a table's results."""
    return shlex.split(read_results(STORED / name).command)[1:]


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

    if set(arguments.names or table_names()) & set(quality_over_time.TITLES):
        quality_over_time.draw_quality_over_time()


if __name__ == "__main__":
    main()

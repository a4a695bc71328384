"""Write the tables of the problems' pages from the results in benchmarks/results.

    python -m benchmarks.tables [--rerun] [NAME...]

The table NAME is made from benchmarks/results/NAME/results.json. It stands between the lines `<!-- NAME:start -->` and
`<!-- NAME:end -->`, in a problem's README.md or in docs/results/. A problem's own columns can make it too wide for the
site. They become a table of their own if a page has the marks of `NAME-details`.

To add a table, put its two marks into a page, run `allocenv evaluate ... --out benchmarks/results/NAME` in the root
of the repository, and then run this script.
"""

import argparse
import shlex
import subprocess
import sys
from dataclasses import replace

from allocenv.evaluation.files.result_files import read_results
from allocenv.evaluation.tables.text import markdown_metrics_table, markdown_table
from benchmarks import front_page, quality_over_time
from benchmarks.pages import ROOT, STORED, page_of, pages_of_tables, replace_table


def table_names() -> list[str]:
    """Return the names of all stored tables."""
    return sorted(path.name for path in STORED.iterdir() if path.is_dir())


def stored_arguments(name: str) -> list[str]:
    """Return the arguments of the `allocenv` command that produced a table's results."""
    return shlex.split(read_results(STORED / name).command)[1:]


def tables_of(name: str) -> dict[str, str]:
    """Return the one or two tables of a stored evaluation, by the names of their marks."""
    results = read_results(STORED / name)
    details_name = f"{name}-details"
    if details_name not in pages_of_tables():
        return {name: markdown_table(results)}

    return {name: markdown_table(replace(results, columns=())), details_name: markdown_metrics_table(results)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", metavar="NAME", help="the tables to write (default: all)")
    parser.add_argument("--rerun", action="store_true", help="run each stored command first; needs an idle machine")
    arguments = parser.parse_args()

    for name in arguments.names or table_names():
        if name not in table_names():
            parser.error(f"expected a table among {', '.join(table_names())}; got {name!r}")
        page_of(name)  # a missing mark should not wait for the end of a measurement

        if arguments.rerun:
            subprocess.run([sys.executable, "-m", "allocenv", *stored_arguments(name)], cwd=ROOT, check=True)

        for mark, table in tables_of(name).items():
            page = page_of(mark)
            replace_table(page, mark, table)
            print(f"Written: {mark} in {page.relative_to(ROOT)}")

    front_page.main()
    if set(arguments.names or table_names()) & set(quality_over_time.TITLES):
        quality_over_time.draw_quality_over_time()


if __name__ == "__main__":
    main()

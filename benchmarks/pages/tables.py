"""Write the tables of the problems' pages from the results in benchmarks/results.

    python -m benchmarks.pages.tables [--rerun] [NAME...]

The table NAME is made from benchmarks/results/NAME/results.json. It stands between the lines `<!-- NAME:start -->` and
`<!-- NAME:end -->`, in a problem's README.md or in docs/results/.

Every stored table has to be kept current. For any other, paste what `evaluate` writes, and name the commit.
"""

import argparse
import shlex
import shutil
import subprocess
import sys
from dataclasses import replace

from allocenv.evaluation.files.result_files import read_results
from allocenv.evaluation.tables.sentences import interval_units, legend
from allocenv.evaluation.tables.text import markdown_table
from allocenv.utils.display.escaping import markdown_text
from benchmarks.pages import overviews
from benchmarks.pages.marks import ROOT, STORED, page_of, replace_table


def table_names() -> list[str]:
    """Return the names of all stored tables."""
    return sorted(path.name for path in STORED.iterdir() if path.is_dir())


def stored_arguments(name: str) -> list[str]:
    """Return the arguments of the `allocenv` command that produced a table's results."""
    return shlex.split(read_results(STORED / name).command)[1:]


def table_of(name: str) -> str:
    """Return the table of a stored evaluation, without the problem's own columns, which would make it too wide.

    The pages of further results link to an explanation of the columns, so their tables leave out the usual legend.
    """
    results = replace(read_results(STORED / name), columns=())
    table = markdown_table(results)

    if page_of(name).name != "README.md" and interval_units(results) == ["instances"]:
        for sentence in legend(results):
            table = table.replace(f" {markdown_text(sentence)}", "")
    return table


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", metavar="NAME", help="the tables to write (default: all)")
    parser.add_argument("--rerun", action="store_true", help="run each stored command first; needs an idle machine")
    arguments = parser.parse_args()

    for name in arguments.names or table_names():
        if name not in table_names():
            parser.error(f"expected a table among {', '.join(table_names())}; got {name!r}")
        page = page_of(name)  # a missing mark should not wait for the end of a measurement

        if arguments.rerun:
            command = [sys.executable, "-m", "allocenv", *stored_arguments(name)]
            shutil.rmtree(STORED / name)  # `evaluate` replaces nothing, and git has the old results
            subprocess.run(command, cwd=ROOT, check=True)

        replace_table(page, name, table_of(name))
        print(f"Written: {name} in {page.relative_to(ROOT)}")

    overviews.main()


if __name__ == "__main__":
    main()

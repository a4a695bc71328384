"""Where the pages and the stored results are, and how a table gets into its page."""

import re
from pathlib import Path

from allocenv.utils.files.io import write_atomically

ROOT = Path(__file__).parents[2]
STORED = ROOT / "benchmarks" / "results"
START_MARK = re.compile(r"<!-- (\S+):start -->")


def problem_pages() -> list[Path]:
    """Return the page of each problem, and the pages of their further results."""
    pages = sorted(ROOT.glob("allocenv/problems/*/README.md"))
    return [*pages, *(ROOT / "docs" / "results" / f"{page.parent.name}.md" for page in pages)]


def pages_of_tables() -> dict[str, Path]:
    """Return the page of each table, by the name in its marks."""
    return {name: page for page in problem_pages() for name in START_MARK.findall(page.read_text(encoding="utf-8"))}


def page_of(name: str) -> Path:
    """Return the page that holds the marks of a table. Raises ValueError if none does."""
    pages = pages_of_tables()
    if name not in pages:
        raise ValueError(f"Expected <!-- {name}:start --> in a problem's README.md or in docs/results/; none has it.")
    return pages[name]


def replace_table(page: Path, name: str, table: str) -> None:
    """Replace the text between the marks of a table. Raises ValueError if the page lacks one of them."""
    start = f"<!-- {name}:start -->"
    end = f"<!-- {name}:end -->"

    before, _, rest = page.read_text(encoding="utf-8").partition(start)
    if end not in rest:
        raise ValueError(f"{page}: expected the marks {start} and {end}.")

    _, _, after = rest.partition(end)
    write_atomically(page, f"{before}{start}\n{table}{end}{after}")

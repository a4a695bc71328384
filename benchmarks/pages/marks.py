"""Where the pages and the stored results are, and how a generated block gets into its page."""

import re
from pathlib import Path

from allocenv.utils.files.io import write_atomically

ROOT = Path(__file__).parents[2]
STORED = ROOT / "benchmarks" / "results"
START_MARK = re.compile(r"^<!-- (\S+):start -->$", re.MULTILINE)


def manual_pages() -> list[Path]:
    """Return every page of the manual."""
    return sorted([ROOT / "README.md", *ROOT.glob("docs/**/*.md"), *ROOT.glob("allocenv/problems/**/README.md")])


def marked_blocks() -> list[tuple[str, Path]]:
    """Return the name and the page of each block between marks."""
    return [(name, page) for page in manual_pages() for name in START_MARK.findall(page.read_text(encoding="utf-8"))]


def replace_table(page: Path, name: str, table: str) -> None:
    """Replace the text between the marks of a table. Raises ValueError if the page lacks one of them."""
    start = f"<!-- {name}:start -->"
    end = f"<!-- {name}:end -->"

    before, _, rest = page.read_text(encoding="utf-8").partition(start)
    if end not in rest:
        raise ValueError(f"{page}: expected the marks {start} and {end}.")

    _, _, after = rest.partition(end)
    write_atomically(page, f"{before}{start}\n{table}{end}{after}")


def table_rows(file: Path) -> list[list[str]]:
    """Return the cells of every row of a file's Markdown tables, headers included."""
    lines = [line for line in file.read_text(encoding="utf-8").splitlines() if line.startswith("|")]
    return [[cell.strip() for cell in line.strip("|").split("|")] for line in lines if "---" not in line]

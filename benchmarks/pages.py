"""Where the pages and the stored results are, and how a table gets into its page."""

from pathlib import Path

from allocenv.utils.io import write_atomically

ROOT = Path(__file__).parents[1]
STORED = ROOT / "benchmarks" / "results"


def page_of(name: str) -> Path:
    """Return the problem's README that holds the marks of a table."""
    for page in sorted([*ROOT.glob("allocenv/problems/*/README.md"), *ROOT.glob("docs/results/*.md")]):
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

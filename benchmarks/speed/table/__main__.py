"""Time each feature through each interface, and rewrite benchmarks/results/speed.md.

It needs Linux and the extra `dev`.

    python -m benchmarks.speed.table [SECTION...]

Without a section, all of them run, which takes about ten CPU minutes. Each rewrites only its own table. Compiling is
left out, except in the section `start`; so run `allocenv compile` before that.
"""

import gc
import logging
import os
import sys
import tempfile
import warnings
from pkgutil import resolve_name

#: Each function yields the rows of a table. Their modules are imported late, so that NumPy starts with one thread.
SECTIONS = {
    "start": "start:start",
    "step": "environments:step",
    "act": "environments:act",
    "changes": "changes:changes",
    "own": "own_problem:own_problem",
    "evaluate": "commands:evaluate",
    "commands": "commands:commands",
    "files": "files:files",
    "allocator": "allocator:allocator",
    "train": "training:train",
}


def main(names: list[str]) -> None:
    if unknown := set(names) - set(SECTIONS):
        sys.exit(f"Expected sections among {', '.join(SECTIONS)}, got {', '.join(sorted(unknown))}.")

    os.environ.update(OMP_NUM_THREADS="1", OPENBLAS_NUM_THREADS="1", ALLOCENV_RESULT_CACHE_MB="0")
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # without bytecode, imports take several times as long
    warnings.simplefilter("ignore")
    logging.disable(logging.WARNING)
    gc.set_threshold(100_000)  # as in the commands

    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
        for name in names or SECTIONS:
            run_section(name)

    if {"step", "act", "train"} <= set(names or SECTIONS):  # the manual shows rows of these
        resolve_name("benchmarks.pages.basis:record_basis")("speed", "vm", "storage", "task", "budget")


def run_section(name: str) -> None:
    """Print a section's rows as they are measured, and then write its table into the page."""
    from allocenv.evaluation.tables.text import markdown_grid
    from allocenv.utils.code.provenance import library_version
    from benchmarks.pages.marks import STORED, replace_table

    print(f"\n{name}", flush=True)
    rows = []
    for row in resolve_name(f"{__package__}.{SECTIONS[name]}")():
        rows.append(row.cells())
        print("  " + ", ".join(filter(None, rows[-1].values())), flush=True)

    grid = markdown_grid(list(rows[0]), [list(row.values()) for row in rows])
    footer = f"`python -m benchmarks.speed.table {name}`, with version {library_version()}."
    replace_table(STORED / "speed.md", f"speed-{name}", f"{grid}\n\n{footer}\n")


if __name__ == "__main__":
    main(sys.argv[1:])

"""Generate the smaller parts of the manual that the code already describes."""

import re

from allocenv.agents.files import runs
from allocenv.agents.training import tensorboard
from allocenv.problems.missions.readers.fields import ENTITY_FIELDS, MISSION_FIELDS, TASK_FIELDS
from benchmarks.pages.marks import ROOT
from docs.docstrings import table

#: The first pattern that matches a module's path decides its part.
PARTS = {
    "solvers and heuristics": r"allocenv/problems/.*/solvers/",
    "file readers": r"allocenv/problems/.*/readers/",
    "environments and their instances": r"allocenv/problems/",
    "agents and training": r"agents/",
    "evaluation and the benchmark": r"allocenv/evaluation/",
    "operators' tools": r"allocenv/tools/",
    "core, wrappers, commands and utilities": r"allocenv/",
}
SHARE_STEP = 5  # in percent; finer shares would change with every other commit


def code_shares() -> str:
    """Return the share of the library's lines in each of the `PARTS`."""
    lines = dict.fromkeys(PARTS, 0)
    for file in [*ROOT.glob("allocenv/**/*.py"), *ROOT.glob("agents/**/*.py")]:
        path = file.relative_to(ROOT).as_posix()
        if not path.startswith("allocenv/agents/"):  # a link to agents/
            part = next(part for part, pattern in PARTS.items() if re.match(pattern, path))
            lines[part] += file.read_bytes().count(b"\n")

    shares = {part: SHARE_STEP * round(100 * n / sum(lines.values()) / SHARE_STEP) for part, n in lines.items()}
    rows = [[part, f"{share}%"] for part, share in sorted(shares.items(), key=lambda item: -item[1])]
    return table(["part", f"share of the lines, to the nearest {SHARE_STEP}%"], rows) + "\n"


def run_folder() -> str:
    """Return the layout of a run, which follows the summary of its module's docstring."""
    _, _, layout = str(runs.__doc__).partition("\n\n")
    return f"```text\n{layout}```\n"


def tensorboard_groups() -> str:
    """Return the groups of charts, which the docstring of their module lists."""
    groups = re.findall(r"^ *([\w-]+) {2,}(.*)$", str(tensorboard.__doc__), re.MULTILINE)
    return table(["group", "its charts show"], [[f"`{group}`", text] for group, text in groups]) + "\n"


def mission_fields_page() -> str:
    """Return a Markdown page with the fields of a mission file."""
    sections = ["# The fields of a mission file", "[Planning a day](../tools/plan_missions.md) has an example."]
    for title, fields in {"The mission": MISSION_FIELDS, "An entity": ENTITY_FIELDS, "A task": TASK_FIELDS}.items():
        rows = [[f"`{name}`", spec.description] for name, spec in fields.items()]
        sections += [f"## {title}", table(["field", "meaning"], rows)]
    return "\n\n".join(sections) + "\n"

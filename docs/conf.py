"""Documentation site (`make docs`): the repository's pages and notebooks, and pages generated from the code."""

import sys
from pathlib import Path

from allocenv.cli.environment_page import environment_page
from allocenv.problems.registry import REGISTRY

sys.path.append(str(Path(__file__).parent))
from command_line import command_line_page

GENERATED = "out/generated"  # Sphinx reads only files below the repository's root

project = "allocenv"
root_doc = "README"
html_theme = "furo"
html_title = "allocenv"
html_static_path = ["site.css"]
html_css_files = ["site.css"]
extensions = ["myst_nb", "sphinx.ext.autodoc", "sphinx.ext.napoleon"]
include_patterns = [
    "README.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "SECURITY.md",
    "allocenv/problems/**/README.md",
    "benchmarks/README.md",
    "docs/*.md",
    "docs/*/*.md",
    "notebooks/*.ipynb",
    f"{GENERATED}/**.md",
]
nb_execution_mode = "off"
myst_heading_anchors = 3
myst_enable_extensions = ["dollarmath"]
autodoc_member_order = "bysource"
autodoc_typehints = "none"
default_role = "code"

TITLES = {name: entry.title for name, entry in REGISTRY.items()}
PROBLEM_OF_PAGE = {f"allocenv/problems/{name}/README": name for name in REGISTRY}

TOOLS = ("plan_vm", "plan_storage", "plan_missions", "allocator", "vote")


def pages(folder, *names):
    return [f"docs/{folder}/{name}" for name in names]


NAVIGATION = {
    "Start here": ["Overview <self>", "docs/README", "docs/tutorials/getting_started", "docs/concepts", "docs/tour"],
    "Tutorials": [
        *pages("tutorials", "own_problem", "job_shop", "online", "bin_packing"),
        "Notebook: quickstart <notebooks/01_quickstart>",
        "Notebook: a new problem <notebooks/06_your_own_problem>",
    ],
    "Environments": [
        *(f"{TITLES[name]} <{page}>" for page, name in PROBLEM_OF_PAGE.items()),
        "Notebook: VMs <notebooks/02_vm_rescheduling>",
        "Notebook: storage <notebooks/03_hybrid_storage>",
        "Notebook: tasks <notebooks/04_task_allocation>",
        "Notebook: budgets <notebooks/05_reasoning_budget>",
    ],
    "How-to guides": [
        *pages("how_to", "train", "monitor", "load", "evaluate", "deploy", "change_one_thing", "own_network"),
        *pages("how_to", "benchmark", "benchmark_files", "recorded_data", "second_cost", "fast_problems"),
        *pages("how_to", "ray", "compile", "upgrade"),
    ],
    "Results": [
        "docs/results/README",
        "docs/results/recorded_systems",
        "docs/results/leaderboard",
        "docs/results/classical",
        "docs/results/sb3",
        "docs/results/other_settings",
        "docs/results/speed",
        *(f"{TITLES[name]} <docs/results/{name}>" for name in REGISTRY if "/" not in name),
        "Notebook: the papers <notebooks/07_reproduce_the_papers>",
        "Scripts behind the figures <benchmarks/README>",
    ],
    "For operators": ["docs/tools/README"],
    "Reference": [
        f"{GENERATED}/command_line",
        *pages("reference", "api", "training", "agents", "evaluation", "environments", "problems", "benchmark"),
        *pages("reference", "files"),
        *(f"{entry.env_name} <{GENERATED}/{name}>" for name, entry in REGISTRY.items()),
        "CONTRIBUTING",
        "SECURITY",
        "CHANGELOG",
    ],
}


def write_generated_pages(app):
    folder = Path(app.srcdir, GENERATED)
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "command_line.md").write_text(command_line_page(), encoding="utf-8")

    for name in REGISTRY:
        page = environment_page(name, picture=f"/docs/pictures/episode_{name.replace('/', '_')}.png")
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / f"{name}.md").write_text(page, encoding="utf-8")


def add_site_links(app, page, source):
    """Add what GitHub cannot show: the navigation, and the link from each problem to its generated page."""
    if page == root_doc:
        for caption, entries in NAVIGATION.items():
            source[0] += "\n".join(["\n```{toctree}", ":hidden:", f":caption: {caption}", "", *entries, "```\n"])

    if page == "docs/tools/README":
        entries = [f"/{entry}" for entry in (*pages("tools", *TOOLS), *pages("reference", *TOOLS))]
        source[0] += "\n".join(["\n```{toctree}", ":hidden:", "", *entries, "```\n"])

    if page in PROBLEM_OF_PAGE:
        target = f"/{GENERATED}/{PROBLEM_OF_PAGE[page]}.md"
        source[0] += f"\n[The reference]({target}) lists the environment's spaces, features and parameters.\n"


def setup(app):
    app.connect("builder-inited", write_generated_pages)
    app.connect("source-read", add_site_links)

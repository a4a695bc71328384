"""Documentation site (`make docs`): the repository's pages and notebooks, with a navigation."""

from allocenv.problems.registry import REGISTRY

project = "allocenv"
root_doc = "README"
html_theme = "furo"
html_title = "allocenv"
html_static_path = ["site.css"]
html_css_files = ["site.css"]
extensions = ["myst_nb"]
include_patterns = [
    "README.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "SECURITY.md",
    "allocenv/problems/**/README.md",
    "benchmarks/README.md",
    "benchmarks/results/speed.md",
    "benchmarks/results/other_settings.md",
    "docs/*.md",
    "docs/*/*.md",
    "notebooks/*.ipynb",
]
nb_execution_mode = "off"
myst_heading_anchors = 3
myst_enable_extensions = ["dollarmath"]

TITLES = {name: entry.title for name, entry in REGISTRY.items()}
PROBLEM_OF_PAGE = {f"allocenv/problems/{name}/README": name for name in REGISTRY}

SUBPAGES = {
    "docs/tools/README": ["plan_vm", "plan_storage", "plan_missions", "allocator", "vote"],
    "benchmarks/README": ["results/other_settings", "results/speed"],
}


def pages(folder, *names):
    return [f"docs/{folder}/{name}" for name in names]


NAVIGATION = {
    "Start here": ["Overview <self>", "docs/README", "docs/tutorials/getting_started", "docs/concepts", "docs/tour"],
    "Tutorials": [
        *pages("tutorials", "own_problem", "online", "worked_examples"),
        "Notebook: quickstart <notebooks/01_quickstart>",
        "Notebook: a new problem <notebooks/06_your_own_problem>",
        "Notebook: changed rules <notebooks/08_changed_rules>",
    ],
    "Environments": [
        *(f"{TITLES[name]} <{page}>" for page, name in PROBLEM_OF_PAGE.items()),
        "Notebook: VMs <notebooks/02_vm_rescheduling>",
        "Notebook: storage <notebooks/03_hybrid_storage>",
        "Notebook: tasks <notebooks/04_task_allocation>",
        "Notebook: budgets <notebooks/05_reasoning_budget>",
    ],
    "How-to guides": [
        *pages("how_to", "train", "monitor", "load", "evaluate", "change_one_thing"),
        *pages("how_to", "benchmark", "benchmark_files", "recorded_data", "second_cost", "fast_problems"),
        *pages("how_to", "ray", "upgrade", "troubleshooting"),
    ],
    "Results": [
        "docs/results/README",
        "docs/results/leaderboard",
        "docs/results/other_settings",
        "docs/results/speed",
        *(f"{TITLES[name]} <docs/results/{name}>" for name in REGISTRY if "/" not in name),
        "Notebook: the papers <notebooks/07_reproduce_the_papers>",
        "Scripts behind the figures <benchmarks/README>",
    ],
    "For operators": ["docs/tools/README"],
    "Reference": [
        *pages("generated", "command_line", "settings"),
        *pages("reference", "api", "training", "agents", "evaluation", "environments", "problems", "files"),
        *pages("generated", "benchmark_tasks", "overview_runs", "mission_files"),
        *(f"{entry.env_name} <docs/generated/{name.replace('/', '_')}>" for name, entry in REGISTRY.items()),
        "CONTRIBUTING",
        "SECURITY",
        "CHANGELOG",
    ],
}


def add_navigation(app, page, source):
    """Add the tables of contents, which GitHub cannot show."""
    if page == root_doc:
        for caption, entries in NAVIGATION.items():
            source[0] += "\n".join(["\n```{toctree}", ":hidden:", f":caption: {caption}", "", *entries, "```\n"])

    if page in SUBPAGES:
        source[0] += "\n".join(["\n```{toctree}", ":hidden:", "", *SUBPAGES[page], "```\n"])


def setup(app):
    app.connect("source-read", add_navigation)

"""Documentation site (`make docs`): the repository's READMEs and notebooks, and pages generated from the code."""

from pathlib import Path

import numpy as np

from allocenv.core.batch import Batch
from allocenv.core.solver import SolverOptions
from allocenv.heuristics import GENERAL_SOLVERS
from allocenv.problems.registry import REGISTRY, make_problem, scale_methods, solvers_of
from allocenv.wrappers.page import environment_page

ENVIRONMENTS = "out/environments"  # generated pages: Sphinx reads only files below the repository's root

project = "allocenv"
root_doc = "README"
html_theme = "furo"
html_title = "allocenv"
extensions = ["myst_nb", "sphinx.ext.autodoc", "sphinx.ext.napoleon"]
include_patterns = [
    "README.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "allocenv/problems/*/README.md",
    "benchmarks/README.md",
    "docs/*.md",
    "notebooks/*.ipynb",
    f"{ENVIRONMENTS}/*.md",
]
nb_execution_mode = "off"
myst_heading_anchors = 3
autodoc_member_order = "bysource"
autodoc_typehints = "none"
default_role = "code"

PAGES = """

```{toctree}
:hidden:
:caption: Problems
:glob:

allocenv/problems/*/README
Your own problem <docs/problems>
```

```{toctree}
:hidden:
:caption: Environments

ENVIRONMENT_PAGES
```

```{toctree}
:hidden:
:caption: Training

The benchmark <docs/benchmark>
Training and configs <docs/agents>
Clusters with Ray <docs/ray>
```

```{toctree}
:hidden:
:caption: Planning on your data
:glob:

docs/plan_*
docs/allocator
docs/vote
```

```{toctree}
:hidden:
:caption: Notebooks
:glob:

notebooks/*
```

```{toctree}
:hidden:
:caption: Reference

Python API <docs/api>
Scripts behind the figures <benchmarks/README>
CONTRIBUTING
CHANGELOG
```
"""


def draw_episode(problem):
    """Return a figure of an episode, halfway through the plan of the best rule, or else a random one."""
    rng = np.random.default_rng(0)
    (instance,) = problem.validation_instances(1)
    options = SolverOptions(np.inf, rng)

    _, (rule,) = scale_methods(problem)
    actions = solvers_of(problem)[rule].solver(problem, instance, options).actions
    if len(actions) == 0:  # the rule runs inside the simulator, on whole traces
        instance = problem.sample_instance(rng)
        actions = GENERAL_SOLVERS["random"].solver(problem, instance, options).actions

    batch = Batch(problem, 1)
    batch.load([instance])
    for action in actions[: len(actions) // 2]:
        batch.step(action[None])
    return problem.render_figure(batch.state, 0)


def write_environment_pages(app):
    folder = Path(app.srcdir, ENVIRONMENTS)
    folder.mkdir(parents=True, exist_ok=True)

    for name in REGISTRY:
        draw_episode(make_problem(name)).savefig(folder / f"{name}.png", dpi=150)
        (folder / f"{name}.md").write_text(environment_page(name, f"{name}.png"), encoding="utf-8")


def add_navigation(app, page, source):
    """Add the navigation to the first page, which shows none on GitHub."""
    if page == root_doc:
        entries = [f"{spec.env_name} <{ENVIRONMENTS}/{name}>" for name, spec in REGISTRY.items()]
        source[0] += PAGES.replace("ENVIRONMENT_PAGES", "\n".join(entries))


def setup(app):
    app.connect("builder-inited", write_environment_pages)
    app.connect("source-read", add_navigation)

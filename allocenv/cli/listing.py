"""Output of `allocenv list`: all that there is, and the page of one problem, in the order of Gymnasium's own pages."""

from inspect import getdoc

from rich.table import Table

from allocenv.agents.config import configs_for_problem
from allocenv.agents.pretrained.catalog import model_cards
from allocenv.agents.registry import AGENTS
from allocenv.problems.registry import PROBLEMS, REGISTRY, solvers_of, spec_of
from allocenv.utils.console import report_console
from allocenv.wrappers.page import environment_page

DRAWN_SETS = {  # of a problem without sets of its own
    "default": "20 drawn instances",
    "validation": "20 others; training chooses its best checkpoint by the first 16",
}
FRESH = {"test": "20 instances drawn as in training, with the parameters of --set; no training has seen them"}


def print_all() -> None:
    """Print problems, agents, shipped weights and configs."""
    console = report_console()
    table = Table("problem", "Gymnasium id", "what it is", title="Problems")
    for name, line in REGISTRY.items():
        summary = (getdoc(PROBLEMS[name]) or "").split("\n\n")[0].replace("\n", " ")
        table.add_row(name, f"allocenv/{line.env_name}", summary)
    console.print(table)
    console.print(f"Agents: {', '.join(AGENTS)}")
    console.print(f"Shipped weights: {', '.join(model_cards()) or 'none'}")
    console.print(f"Configs: {', '.join(name for problem in REGISTRY for name in configs_for_problem(problem))}")
    console.print("More: allocenv list PROBLEM; allocenv train CONFIG")


def print_problem(name: str) -> None:
    """Print one problem: the page of its environment, its solvers, configs and instance sets."""
    kind = PROBLEMS.find(name)
    problem, console = kind(), report_console()
    page = environment_page(name) if name in REGISTRY else f"# {name}\n\n{getdoc(kind)}\n"
    console.print(page, soft_wrap=True, highlight=False)
    console.print(f"Solvers: {', '.join(f'{n} ({entry.role})' for n, entry in solvers_of(problem).items())}")
    console.print(f"Configs: {', '.join(f'{n} ({agent})' for n, agent in configs_for_problem(name).items()) or 'none'}")
    spec = spec_of(kind)
    found = {
        **(spec.instance_sets or DRAWN_SETS),
        **({} if problem.instances_share_data else FRESH),
    }
    for title, lines in {"Instance sets": found, **spec.catalogue}.items():
        table = Table("name", "what it is", title=title)
        for line in lines.items():
            table.add_row(*line)
        console.print(table)

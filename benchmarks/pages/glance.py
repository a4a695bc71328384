"""The table of results at a glance, and the page with the seeds and the commands behind it."""

from statistics import fmean
from typing import Any

from allocenv.agents.files.model_cards import model_cards
from allocenv.core.reporting.decimals import decimals_for, format_number
from allocenv.core.reporting.differences import format_difference
from allocenv.evaluation.kinds import PRETRAINED
from allocenv.evaluation.suite.scoring.tables import NO_VALUE
from allocenv.evaluation.tables.text import markdown_grid
from benchmarks.pages.readme_table import difference_of, label_of, stored_figures
from benchmarks.pages.trainings import LINEAR, RIVALS, SB3, TWO_STAGE

TITLES = {LINEAR: "linear policy", SB3: "SB3", TWO_STAGE: "two-stage", PRETRAINED: "pretrained"}


def table() -> str:
    """Return a row for each config, with each agent's difference from the heuristic and its thousands of decisions."""
    rows = []
    for config, figures in stored_figures().items():
        rows.append([config, figures["heuristic"], *(_cell(config, figures, agent) for agent in TITLES)])
    return markdown_grid(["config", "heuristic", *TITLES.values()], rows) + "\n"


def seeds_page() -> str:
    """Return a Markdown page with the objective of every seed, and the commands that train them."""
    paragraphs = [
        "# The runs behind the overview",
        "These are the seeds of [the overview's table](../results/README.md#the-default-configs). "
        "After the commands of a section, `allocenv evaluate runs` tests their agents.",
    ]
    for config, figures in stored_figures().items():
        objectives = figures["objectives"]
        decimals = decimals_for([fmean(objectives[figures["heuristic"]])])
        methods = [figures["naive"], figures["heuristic"], *(agent for agent in TITLES if agent in objectives)]
        rows = [[name, ", ".join(format_number(each, decimals) for each in objectives[name])] for name in methods]
        commands = dict.fromkeys(runs["command"] for runs in figures["runs"].values())

        paragraphs += [
            f"## {config}",
            markdown_grid([f"{figures['n_instances']} instances", f"objective {label_of(figures).arrow}"], rows),
            "\n".join(["```sh", *commands, "```"]),
        ]
    return "\n\n".join(paragraphs) + "\n"


def _cell(config: str, figures: dict[str, Any], agent: str) -> str:
    if agent == PRETRAINED:
        name = RIVALS[config].pretrained
        decisions = model_cards()[name]["validation"]["decisions"] if name else None
    else:
        decisions = figures["runs"].get(agent, {}).get("decisions")

    if decisions is None:
        return NO_VALUE
    return f"{format_difference(*difference_of(figures, agent))} ({decisions / 1000:,.0f})"

"""Write the table of README.md from the stored results of the problems' pages; `make readme` runs this last."""

from pathlib import Path
from typing import NamedTuple

from allocenv.agents.pretrained.catalog import model_cards
from allocenv.core.result_files import read_results
from allocenv.evaluation.summary import Line, by_instance, lines

ROOT = Path(__file__).parents[2]
STORED = ROOT / "tests" / "data" / "readme"
HEADERS = (
    "problem: metric, lower is better",
    "doing nothing",
    "best rule",
    "search or bound",
    "best learned",
    "learned by",
)
LINEAR_RULES = ("linear_cma", "admission")  # solvers with the weights of an `evolution` run


class Entry(NamedTuple):
    """A row of the table."""

    title: str
    stored: str  # folder in tests/data/readme
    digits: int
    idle: str | None = None  # the method that does nothing; None: the objective before any action
    searches: tuple[str, ...] = ()  # neither rules nor policies, whatever their kind: they choose among tries


ENTRIES = (
    Entry("VM rescheduling", "vm-instances", 4, searches=("pop", "two_stage", "two_stage_guided", "two_stage_pruned")),
    Entry("Hybrid storage", "storage-instances", 3, idle="in_place"),
    Entry("Task allocation", "task-instances-teams", 2),
    Entry("Reasoning budget", "budget-instances", 4, idle="even"),
)


def how_it_learned(problem: str, agent: str) -> str:
    """Return the training method, by the model card."""
    if agent in LINEAR_RULES:
        return "evolution"
    card = model_cards()[agent if agent == "generalist" else f"{problem}_{agent.removesuffix('_greedy')}"]
    imitates = agent == "generalist" or card["config"]["agent_params"].get("imitation_rounds")
    return "imitation, then PPO" if imitates else "PPO"


def row_of(entry: Entry) -> list[str]:
    """Return the cells of a problem."""
    results = read_results(STORED / entry.stored).final()
    rule = next(line for line in lines(results) if line.kind == "rule" and line.method not in entry.searches)
    ranked = [line for line in lines(results, rule.method) if line.counts]
    search = next(line for line in ranked if line.kind in ("search", "exact", "oracle"))
    agent = next(line for line in ranked if line.kind == "agent" and line.method not in entry.searches)

    def cell(line: Line) -> str:
        return f"{line.objective.mean:.{entry.digits}f}<br>`{line.method}`, {1000 * line.wall:,.0f}&nbsp;ms"

    idle = by_instance(results, entry.idle) if entry.idle else by_instance(results, rule.method, "start")
    is_tie = agent.difference.low <= 0 <= agent.difference.high
    return [
        f"[{entry.title}](allocenv/problems/{results.problem}/README.md): {results.objective.rpartition(',')[0]}",
        f"{idle.mean() + 0.0:.{entry.digits}f}" + (f"<br>`{entry.idle}`" if entry.idle else ""),
        cell(rule),
        cell(search),
        cell(agent) + ("<br>ties with the rule" if is_tie else ""),
        how_it_learned(results.problem, agent.method),
    ]


def headline() -> str:
    """Return the table as Markdown."""
    rows = [HEADERS, ["---"] * len(HEADERS), *map(row_of, ENTRIES)]
    table = "".join(f"| {' | '.join(row)} |\n" for row in rows)
    return (
        f"{table}\nMeans and times per held-out instance, written by `make readme`. A learned policy plays one "
        "episode; an `oracle_` knows the future.\n"
    )

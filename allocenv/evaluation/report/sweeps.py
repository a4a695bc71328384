"""The rows of a sweep: runs that differ only in the parameter of `compare --by` are one agent, and share a name."""

from collections import defaultdict
from collections.abc import Collection, Hashable, Sequence
from typing import NamedTuple

from allocenv.agents.files.labels import Settings, family_of, with_differences
from allocenv.evaluation.analysis.conditions import INSTANCES, SOURCE
from allocenv.evaluation.report.html import SavedEvaluation
from allocenv.evaluation.report.merging import runs_in, with_agent_names

_DATA_KEYS = ("input", "test_files", f"params.{SOURCE}", f"train_params.{SOURCE}")


class _Cell(NamedTuple):
    """An agent's row in one evaluation."""

    column: int
    name: str
    settings: Settings  # without the parameters of the sweep


def with_joined_runs(
    evaluations: Sequence[SavedEvaluation], parameters: Collection[str], picks: Sequence[str]
) -> list[SavedEvaluation]:
    """Return the evaluations with one name for each agent that was trained anew for each of them.

    Args:
        evaluations: the columns.
        parameters: those in which they differ.
        picks: the texts of `--show`. A row that one of them names keeps its name.
    """
    swept_keys = {f"{table}.{name}" for table in ("params", "train_params") for name in parameters}
    if INSTANCES in parameters or SOURCE in parameters:
        swept_keys.update(_DATA_KEYS)

    cells = [
        _Cell(column, name, {key: value for key, value in settings.items() if key not in swept_keys})
        for column, evaluation in enumerate(evaluations)
        for name, settings in runs_in(evaluation.results)
        if not any(f"={text}".endswith(f"={name}") for text in picks)
    ]
    agents = [agent for agent in _agents(cells) if _has_one_per_column(agent)]
    labels = with_differences(list(map(_shared_name, agents)), [agent[0].settings for agent in agents])

    new_names: list[dict[str, str]] = [{} for _ in evaluations]
    for agent, label in zip(agents, labels, strict=True):
        is_taken = any(label != cell.name and label in evaluations[cell.column].results.methods for cell in agent)
        if len({cell.name for cell in agent}) > 1 and labels.count(label) == 1 and not is_taken:
            for cell in agent:
                new_names[cell.column][cell.name] = label
    return list(map(with_agent_names, evaluations, new_names, strict=True))


def _agents(cells: Sequence[_Cell]) -> list[list[_Cell]]:
    """Group the rows by their settings and, where that leaves several in one column, by the names of their runs."""
    by_settings: dict[Hashable, list[_Cell]] = defaultdict(list)
    for cell in cells:
        _, _, checkpoint = family_of(cell.name).partition("@")
        by_settings[frozenset(cell.settings.items()), checkpoint].append(cell)

    agents: dict[Hashable, list[_Cell]] = defaultdict(list)
    for key, group in by_settings.items():
        for cell in group:
            agents[key, "" if _has_one_per_column(group) else family_of(cell.name)].append(cell)
    return list(agents.values())


def _has_one_per_column(cells: Sequence[_Cell]) -> bool:
    return len({cell.column for cell in cells}) == len(cells)


def _shared_name(agent: Sequence[_Cell]) -> str:
    """Return the name of the runs without their settings and seeds or, if they have several, that of their learner."""
    families = {family_of(cell.name) for cell in agent}
    return families.pop() if len(families) == 1 else agent[0].settings.get("agent", min(families)).rpartition(":")[2]

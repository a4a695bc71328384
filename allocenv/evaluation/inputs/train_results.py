"""Results of `train` among the arguments of a function that compares runs."""

import os
from collections.abc import Mapping, Sequence
from typing import Any

from allocenv.agents.files.runs import without_seed


def all_runs(sources: Any) -> Any:
    """Return the sources with each result of `train` replaced by its runs. Its path would be only the best of them."""
    if isinstance(sources, Mapping):
        return {row: runs for name, source in sources.items() for row, runs in _named_rows(name, source).items()}
    if isinstance(sources, list | tuple):
        return [run for runs in map(all_runs, sources) for run in (runs if isinstance(runs, list) else [runs])]
    return [run.folder for run in _runs_of(sources)] or sources


def runs_apart(sources: Any) -> Any:
    """Return the sources as `all_runs` does, but with a name of its own for each run of a named result."""
    if not isinstance(sources, Mapping):
        return all_runs(sources)

    entries: dict[str, Any] = {}
    for name, source in sources.items():
        runs = _runs_of(source)
        entries |= {f"{name}-{run.folder.name}": run.folder for run in runs} if len(runs) > 1 else {name: source}
    return entries


def _named_rows(name: str, source: Any) -> dict[str, Any]:
    """Return the row of a named source. A result of `train` with several agents has one for each."""
    rows: dict[str, Any] = {}
    for run in _runs_of(source):
        rows.setdefault(f"{name}/{without_seed(run.config.name)}", []).append(run.folder)
    return rows if len(rows) > 1 else {name: all_runs(source)}


def _runs_of(source: object) -> Sequence[Any]:
    """Return the runs of a result of `train`, and none for anything else. Importing its class would take seconds."""
    return getattr(source, "runs", ()) if isinstance(source, os.PathLike) else ()

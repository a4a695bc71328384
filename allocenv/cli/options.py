"""Options that several commands share."""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Any

import typer

from allocenv.utils.errors import UserError

AGENT_SOURCES = (
    "a run folder, a checkpoint in it, a pretrained name, a .safetensors file, a function or torch module as "
    "module:name, or an SB3 .zip (it holds pickles, which can run any code: load only files you trust)"
)

Overrides = Annotated[
    list[str] | None,
    typer.Option("--set", help="Override a config value, such as train.learning_rate=1e-4 or n_pms=20. Repeatable."),
]
Params = Annotated[
    list[str] | None, typer.Option("--set", help="Override a problem parameter, such as n_pms=20. Repeatable.")
]
Columns = Annotated[str | None, typer.Option(help="The columns of your trace, rollout log or file of samples.")]
Format = Annotated[str | None, typer.Option("--format", help="The format of your trace, as for `plan`.")]
Engine = Annotated[str, typer.Option(help='local, or ray for a Ray cluster (pip install ".[ray]").')]
Address = Annotated[str | None, typer.Option(help="Address of a Ray cluster (default: start one on this machine).")]
Processes = Annotated[
    int | None,
    typer.Option(min=1, help="The most processes to use (default: one for each core). Results do not depend on it."),
]
Seed = Annotated[int, typer.Option(min=0, help="First random seed.")]
Seeds = Annotated[int, typer.Option(min=1, max=1000, help="Runs of each method on each instance, one per seed.")]
Out = Annotated[
    Path | None,
    typer.Option(
        help="Folder for results.json, rows.csv, table.md and plots (default for runs: ~evaluations, beside them). "
        "It must not hold an earlier evaluation."
    ),
]
Details = Annotated[
    bool, typer.Option("--details", help="Also print the scores, the times, the problem's own metrics and all notes.")
]
Reference = Annotated[
    str | None, typer.Option(help="The method that all others are compared with (default: the best heuristic).")
]

# Options for evaluating on environment episodes

AGENTS_HELP = (
    f"An agent to include: {AGENT_SOURCES}. Repeatable. A folder of runs includes all of them, and seeds of one "
    "config share a row. NAME=AGENT names the row; agents with the same NAME are its seeds."
)

Agents = Annotated[list[str] | None, typer.Option("--agent", help=AGENTS_HELP)]
Instances = Annotated[
    list[str] | None,  # so that a second one is refused, and not ignored
    typer.Option(
        help="An instance set from `allocenv list PROBLEM` (default: test), or your own: a file, a folder, or "
        "module:name."
    ),
]
InstanceLimit = Annotated[
    int | None,
    typer.Option(min=1, max=100_000, help="Use the first N instances. A generated set draws more if needed."),
]
Against = Annotated[
    str | None,
    typer.Option(
        help="Comma-separated baselines from `allocenv list PROBLEM`, or `all`. By default, your agents are compared "
        "with `naive,heuristic,pretrained`. Without an agent, the default is `main`, which adds the best search "
        "and uses fewer instances. Give a heuristic of your own as module:function."
    ),
]
Seconds = Annotated[
    float,
    typer.Option(
        help="Time limit per search and instance, in seconds of work on the reference machine. Agents and one-pass "
        "heuristics have none."
    ),
]
Beam = Annotated[
    bool, typer.Option("--beam", help="Add a row for each two-stage agent with a critic: a beam search of --seconds.")
]
Sampled = Annotated[
    bool, typer.Option("--sampled", help="Add a row for each two-stage agent: its best of many episodes in --seconds.")
]
Samples = Annotated[int | None, typer.Option(min=1, help="As --sampled, with this many episodes and no time limit.")]
BeamWidth = Annotated[int | None, typer.Option(min=1, help="As --beam, with this width and no time limit.")]


def parse_settings(
    assignments: list[str] | None, columns: str | None = None, file_format: str | None = None
) -> dict[str, Any]:
    """Return the values of `--set` by key, with the parameters for which `--columns` and `--format` stand."""
    from allocenv.agents.config import parse_assignments  # `--help` stays fast

    reading_params = {"params.columns": columns, "params.format": file_format}
    return parse_assignments(assignments or []) | {key: value for key, value in reading_params.items() if value}


def single_path(option: str, paths: Sequence[str] | None, arguments: Sequence[str] = ()) -> str | None:
    """Return an option's value, if it was given. Raises UserError if it has several.

    Of `*.csv`, a shell gives only the first file to the option, and the others to the command's `arguments`.
    """
    if not paths:
        return None

    data_suffixes = {Path(path).suffix for path in paths if os.path.isfile(path)} - {".toml"}
    paths = [*paths, *(name for name in arguments if os.path.isfile(name) and Path(name).suffix in data_suffixes)]

    if len(paths) > 1:
        advice = "Put your files into one folder, and name that"
        raise UserError(f"{option} takes one path, but got {paths[0]} and {paths[1]}. {advice}.")
    return paths[0]

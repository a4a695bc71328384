"""Options that several commands share."""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Any

import typer

from allocenv.problems.registry import built_in_names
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
    str | None,
    typer.Option(
        help="The method that all others are compared with, or naive, heuristic or pretrained (default: heuristic)."
    ),
]

# Options for evaluating on environment episodes

AGENTS_HELP = (
    f"An agent to include: {AGENT_SOURCES}. Repeatable. A folder of runs includes all of them, and seeds of one "
    "config share a row. NAME=AGENT names the row; agents with the same NAME are its seeds."
)

Agents = Annotated[list[str] | None, typer.Option("--agent", help=AGENTS_HELP)]
Instances = Annotated[
    str | None,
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
    """Return the values of `--set` by key, with those for which `--columns` and `--format` stand.

    Raises:
        UserError: a setting is given twice.
    """
    from allocenv.agents.config.overrides import distinct_settings, parse_assignments  # `--help` stays fast

    short_forms = {"params.columns": columns, "params.format": file_format}
    given = {key: value for key, value in short_forms.items() if value}
    return distinct_settings([*parse_assignments(assignments or []).items(), *given.items()])


def validate_single_path(option: str, path: str | None, arguments: Sequence[str]) -> None:
    """Raise UserError if a command's arguments include further data for an option.

    Of a pattern such as `week*`, a shell gives only the first match to the option, and the others to the command.
    """
    if path is None or len(arguments) < 2 or not os.path.exists(path):
        return

    if other := next(filter(_is_data, arguments), None):
        advice = "Put your files into one folder, and name that"
        raise UserError(f"{option} takes one path, but got {path} and {other}. {advice}.")


def _is_data(argument: str) -> bool:
    """Return whether an argument is an existing path, but neither a problem, a config, an agent nor holds runs."""
    from allocenv.agents.files.runs import find_runs  # `--help` stays fast
    from allocenv.agents.files.sources import find_agent_files

    path = Path(argument)
    if not path.exists() or path.suffix == ".toml" or argument in built_in_names():
        return False
    return find_agent_files(argument) is None and not find_runs(path)

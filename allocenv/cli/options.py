"""Options that several commands share."""

from pathlib import Path
from typing import Annotated

import typer

AGENT_SOURCES = (
    "a run folder, a checkpoint in it, a pretrained name, a .safetensors file, a function or torch module as "
    "module:name, or an SB3 .zip (it holds pickles, which can run any code: name only files that you trust)"
)

Overrides = Annotated[
    list[str] | None,
    typer.Option("--set", help="Override a config value, such as train.learning_rate=1e-4. Repeatable."),
]
Where = Annotated[str, typer.Option(help="local, or ray for a Ray cluster (pip install '.[ray]').")]
Address = Annotated[str | None, typer.Option(help="Address of a Ray cluster (default: start one on this machine).")]
Processes = Annotated[
    int | None,
    typer.Option(min=1, help="Parallel processes; results are the same (default: 1; on a Ray cluster: all cores)."),
]
Seed = Annotated[int, typer.Option(min=0, help="First random seed.")]
Seeds = Annotated[int, typer.Option(min=1, max=1000, help="Number of consecutive seeds.")]
Out = Annotated[
    Path | None,
    typer.Option(help="Folder for results.json, rows.csv, table.md and figures; an interrupted evaluation resumes."),
]
# For `make readme`: inserts the table into a page, between its markers.
Readme = Annotated[Path | None, typer.Option(hidden=True)]

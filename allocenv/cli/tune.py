"""`allocenv tune`."""

from functools import partial
from pathlib import Path
from typing import Annotated

import typer

from allocenv.cli.options import Address, Overrides, Where


def tune_command(
    config: Annotated[Path, typer.Argument(help="Config with a [search] table, such as vm/two_stage.")],
    trials: Annotated[int, typer.Option(min=1, help="Total number of configs to try, including earlier trials.")] = 20,
    set_: Overrides = None,
    out: Annotated[Path, typer.Option(help="Parent folder of the run folders.")] = Path("runs"),
    progress: bool = True,
    engine: Where = "local",
    address: Address = None,
) -> None:
    """Tune hyperparameters. Each trial is a run folder, and the best config is written to best.toml for `train`.

    Locally, Optuna suggests configs and prunes trials that are worse than the median; start the command several times
    to search in parallel. On a cluster, Ray Tune runs one trial per free CPU, with Optuna's suggestions and ASHA; all
    nodes must then share the folder --out. Run the same command again to resume a search that was stopped or killed.
    """
    from allocenv.agents.config import RunConfig
    from allocenv.agents.engines.options import validate_engine
    from allocenv.agents.engines.tuning import tune_on_cluster
    from allocenv.agents.tuning.runner import run_tuning

    settings = RunConfig.load(config, set_ or [])
    folder = settings.folder(out).with_name(f"{settings.name}-tune")
    on_cluster = partial(tune_on_cluster, address=address) if validate_engine(engine, address) == "ray" else None
    try:
        best = run_tuning(settings, str(config), folder, trials, progress, on_cluster)
    except KeyboardInterrupt:
        typer.echo(f"Stopped: {folder}. The same command goes on.")
        raise typer.Exit(130) from None
    if best is None:
        raise typer.Exit(1)

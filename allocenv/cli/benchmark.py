"""The command `allocenv benchmark`."""

from collections.abc import Sequence
from pathlib import Path
from typing import Annotated

import typer

import allocenv
from allocenv.cli import options
from allocenv.cli.options import parse_settings
from allocenv.cli.train import EXIT_INTERRUPTED
from allocenv.utils.errors import UserError


def benchmark_command(
    algorithms: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="[ALGORITHM]...",
            help="An agent such as two_stage, maskable_ppo or a2c, with its own configs; "
            "a config, for one setting on all tasks; your own function train(task, seed) as module:name; "
            "linear_policy; or random. NAME=ALGORITHM names it.",
        ),
    ] = None,
    agent: Annotated[
        list[str] | None,
        typer.Option(
            help=f"A trained agent: {options.AGENT_SOURCES}. Repeatable. {{task}}, {{problem}} and {{seed}} are "
            "replaced. NAME=AGENT names it."
        ),
    ] = None,
    tasks: Annotated[str, typer.Option(help="Comma-separated tasks or problems; --list shows them.")] = "all",
    seeds: Annotated[int, typer.Option(min=1, max=1000, help="Training runs on each task.")] = 3,
    seed: options.Seed = 0,
    overrides: options.Overrides = None,
    real: Annotated[bool, typer.Option("--real", help="Also test on public data, from `allocenv data get`.")] = False,
    validation: Annotated[
        bool, typer.Option("--validation", help="Score on validation instances, for tuning, in OUT/validation.")
    ] = False,
    quick: Annotated[
        bool, typer.Option("--quick", help="A smoke test: one seed, and a fiftieth of each budget.")
    ] = False,
    budget: Annotated[
        int, typer.Option(min=1, max=1000, help="Train this many times as long; ranked apart, as in OUT/budget4.")
    ] = 1,
    leaderboard: Annotated[bool, typer.Option("--leaderboard", help="Show the published scores too.")] = False,
    reference: Annotated[
        str | None, typer.Option(help="The algorithm for the probability of improvement (default: the best).")
    ] = None,
    out: Annotated[Path, typer.Option(help="Folder for the runs, the tables and the plots.")] = Path("benchmark"),
    resume: Annotated[bool, typer.Option(help="Keep finished runs; --no-resume repeats them.")] = True,
    processes: options.Processes = None,
    engine: options.Engine = "local",
    address: options.Address = None,
    list_: Annotated[bool, typer.Option("--list", help="Show the tasks and exit.")] = False,
) -> None:
    """Train algorithms on all problems, and score them on one scale.

    On each task, the naive baseline scores 0 and the reference scores 1; --list names both. The tables and the plot
    cover every algorithm in the folder --out, so you can add one at a time. After an interruption, the same command
    continues with the missing runs. The exit status is 1 if a run of the named algorithms has failed.
    """
    from allocenv.evaluation.suite.files import results_folder
    from allocenv.evaluation.suite.scoring.tables import print_results, tasks_grid
    from allocenv.evaluation.suite.tasks import VERSION, choose_tasks
    from allocenv.utils.display.console import report_console, summary_table

    console = report_console()
    if list_:
        console.print(summary_table(f"allocenv benchmark v{VERSION}", *tasks_grid(choose_tasks(tasks, budget=budget))))
        return

    named_algorithms = _by_name(algorithms or [])
    named_agents = _by_name(agent or [])
    try:
        results = allocenv.benchmark(
            named_algorithms,
            agents=named_agents,
            tasks=tasks,
            seeds=seeds,
            seed=seed,
            overrides=parse_settings(overrides),
            real=real,
            validation=validation,
            quick=quick,
            budget=budget,
            leaderboard=leaderboard,
            reference=reference,
            out=out,
            resume=resume,
            processes=processes,
            engine=engine,
            address=address,
        )
    except KeyboardInterrupt:
        typer.echo("Stopped. The same command goes on with the runs that are missing.")
        raise typer.Exit(EXIT_INTERRUPTED) from None

    # One traceback for each algorithm: a bug is mostly the same on every task.
    failures = [record for record in results.failures if record.algorithm in named_algorithms | named_agents]
    tracebacks = {record.algorithm: record.traceback for record in failures if record.traceback}
    for traceback in tracebacks.values():
        typer.echo(traceback, err=True)

    print_results(results, console)
    folder = results_folder(out, quick, validation, budget)
    typer.echo(f"Saved scores.png, table.md, results.json and scores.npz (for rliable) in {folder}.")
    if failures:
        raise typer.Exit(1)


def _by_name(arguments: Sequence[str]) -> dict[str, str]:
    """Return the sources in `SOURCE` or `NAME=SOURCE` arguments by name."""
    if not arguments:
        return {}

    from allocenv.evaluation.suite.entries import default_name  # imports torch

    sources = {}
    for argument in arguments:
        name, _, source = argument.partition("=")
        if not source or Path(argument).exists():
            name = default_name(argument)
            source = argument

        if name in sources:
            raise UserError(f"Two algorithms are called {name}. Give one of them a name, as in mine={source}.")
        sources[name] = source
    return sources

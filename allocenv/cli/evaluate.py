"""`allocenv evaluate`."""

from collections.abc import Callable
from inspect import Parameter, Signature, signature
from pathlib import Path
from typing import Annotated, Any

import typer

import allocenv
from allocenv.cli.options import AGENT_SOURCES, Address, Out, Processes, Readme, Seed, Seeds, Where

EPISODES = "-episodes"  # suffix of the comparison on environment episodes where a problem has its own `evaluate`


def evaluate_instances(
    context: typer.Context,
    instances: Annotated[
        str | None,
        typer.Option(
            help="Instance set from `allocenv list PROBLEM`, or your own file (default: `default`; with --agent or "
            "--set, `test`, which is drawn with their parameters)."
        ),
    ] = None,
    against: Annotated[str, typer.Option(help="Comma-separated solvers to compare, or `all`.")] = "all",
    agent: Annotated[
        list[str] | None,
        typer.Option(
            "--agent",
            "--policies",
            help=f"An agent to include: {AGENT_SOURCES}. Repeatable. A folder of runs stands for all of them, and "
            "seeds of one config share a row. NAME=AGENT names the row; agents with the same NAME are its seeds.",
        ),
    ] = None,
    seconds: Annotated[
        float, typer.Option(help="Time limit per solver and instance, in seconds of work on the reference machine.")
    ] = 1.0,
    limit: Annotated[int | None, typer.Option(min=1, help="Use only the first N instances.")] = None,
    set_: Annotated[list[str] | None, typer.Option("--set", help="Override a problem parameter (key=value).")] = None,
    seed: Seed = 0,
    seeds: Annotated[int, typer.Option(min=1, max=1000, help="Runs of each solver on each instance.")] = 1,
    processes: Processes = None,
    engine: Where = "local",
    address: Address = None,
    reference: Annotated[
        str | None, typer.Option(help="Baseline for paired differences (default: the best non-oracle method).")
    ] = None,
    out: Out = None,
    readme: Readme = None,
    animate: Annotated[
        bool, typer.Option("--animate", help="With --out: also animate the best plan of the first instance (GIF).")
    ] = False,
) -> None:
    """Compare heuristics, search, exact solvers and agents on fixed instances.

    Results are reproducible; only measured times differ. The exit status is 1 if a method's results are invalid: a
    plan is infeasible, a policy uses future information without the prefix `oracle_`, or an agent was trained on these
    instances.
    """
    from allocenv.agents.config import parse_assignments
    from allocenv.evaluation.tables import expect_targets, insert_table, marks_of, print_table
    from allocenv.heuristics import HEURISTICS

    problem = (context.info_name or "").removesuffix(EPISODES)
    expect_targets(out, readme, marks_of(problem))

    results = allocenv.evaluate(
        problem,
        _read_agents(agent) if agent else None,
        against=against,
        instances=instances or ("test" if agent or set_ else "default"),
        seconds=seconds,
        out=out,
        limit=limit,
        reference=reference,
        seed=seed,
        seeds=seeds,
        animate=animate,
        processes=processes,
        engine=engine,
        address=address,
        params=parse_assignments(set_ or []),
    )

    print_table(results)
    if out is not None:
        typer.echo(f"Written: {out}. For a page with charts: allocenv compare {out}")
    if readme is not None:
        insert_table(readme, results, name=out.name if out else "")

    # General heuristics may be unable to finish a problem of one's own.
    if results.warnings or not all(row.legal or row.method in HEURISTICS for row in results.rows):
        raise typer.Exit(1)


def _read_agents(texts: list[str]) -> dict[str, Any]:
    """Return name -> seeds for the options --agent, each `AGENT` or `NAME=AGENT`."""
    from allocenv.agents.evaluation.lineup import line_up

    named: dict[str, list[str]] = {}
    unnamed = []
    for text in texts:
        name, _, source = text.partition("=")
        if name and source and not Path(text).exists():
            named.setdefault(name, []).append(source)
        else:
            unnamed.append(text)

    lineup = line_up(unnamed)
    if clashes := lineup.keys() & named.keys():
        raise ValueError(f"--agent: two agents are called {min(clashes)}; give one of them another NAME.")
    return {**lineup, **named}


def own_evaluation(problem: str, own: Callable[..., Any]) -> Callable[..., None]:
    """Return the command that runs the `Comparison` of a problem's own `evaluate_command`.

    It has the options of that function and those that all evaluations share.
    """

    def command(
        seed: Seed = 0,
        seeds: Seeds = 1,
        processes: Processes = None,
        out: Out = None,
        readme: Readme = None,
        **own_options: Any,
    ) -> None:
        from allocenv.evaluation.runner import run_comparison
        from allocenv.evaluation.tables import expect_targets, marks_of

        expect_targets(out, readme, marks_of(problem, own=True))
        run_comparison(own(**own_options), seed, seeds, processes or 1, out, readme)

    shared = [each for each in signature(command).parameters.values() if each.kind is not Parameter.VAR_KEYWORD]
    parameters = [*signature(own).parameters.values(), *shared]
    told: Any = command  # Typer reads the options from these attributes
    told.__signature__ = Signature(parameters)
    told.__annotations__ = {each.name: each.annotation for each in parameters}
    told.__doc__ = own.__doc__
    return command

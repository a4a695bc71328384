"""`allocenv evaluate PROBLEM` and `allocenv evaluate RUN`: agents and solvers on episodes of the environment."""

from collections.abc import Sequence
from pathlib import Path
from typing import Annotated

import typer

import allocenv
from allocenv.cli import options
from allocenv.utils.display.shell import command_line
from allocenv.utils.errors import UserError


def evaluate_episodes(
    context: typer.Context,
    others: Annotated[
        list[str] | None, typer.Argument(metavar="[PROBLEM|RUN]...", help="Further problems, runs or folders of runs.")
    ] = None,
    instances: options.Instances = None,
    columns: options.Columns = None,
    file_format: options.Format = None,
    against: options.Against = None,
    agent: options.Agents = None,
    sampled: options.Sampled = False,
    beam: options.Beam = False,
    samples: options.Samples = None,
    beam_width: options.BeamWidth = None,
    seconds: options.Seconds = 1.0,
    limit: options.InstanceLimit = None,
    set_: options.Params = None,
    seed: options.Seed = 0,
    seeds: options.Seeds = 1,
    processes: options.Processes = None,
    engine: options.Engine = "local",
    address: options.Address = None,
    reference: options.Reference = None,
    details: options.Details = False,
    out: options.Out = None,
    progress: Annotated[bool, typer.Option(help="Show a progress bar.")] = True,
) -> None:
    """Compare heuristics, search, exact solvers and agents on fixed instances.

    Results are reproducible; only measured times differ. The exit status is 1 if a method's results are invalid: a
    plan is infeasible, a policy uses future information without the prefix `oracle_`, or an agent was trained on these
    instances or on rewards that depend on test data.
    """
    problems_or_runs = [context.info_name or "", *(others or [])]
    options.validate_single_path("--instances", instances, problems_or_runs)

    results = allocenv.evaluate(
        problems_or_runs,
        _parse_agents(agent) if agent else None,
        against=against,
        instances=instances,
        seconds=seconds,
        out=out,
        limit=limit,
        reference=reference,
        seed=seed,
        seeds=seeds,
        sampled=sampled,
        beam=beam,
        samples=samples,
        beam_width=beam_width,
        save=True,
        show=True,
        details=details,
        progress=progress,
        processes=processes,
        engine=engine,
        address=address,
        params=options.parse_settings(set_, columns, file_format),
    )

    evaluations = [results] if isinstance(results, allocenv.Results) else list(results.problems.values())
    if folders := [each.folder for each in evaluations if each.folder]:
        folders = [out] if out and len(folders) > 1 else folders
        typer.echo(f"Charts and details: {_compare_command(folders, problems_or_runs)}")

    if any(map(_has_invalid_results, evaluations)):
        raise typer.Exit(1)


def _compare_command(saved: Sequence[Path], problems_or_runs: Sequence[str]) -> str:
    """Return the command for a report of the results. It names the runs too, which have the learning curves."""
    from allocenv.agents.config.commands import program_words
    from allocenv.agents.files.runs import find_runs
    from allocenv.evaluation.inputs.from_runs import names_runs
    from allocenv.evaluation.report.compare import paths_for_report

    folders = [Path(name) for name in problems_or_runs if names_runs(name) and find_runs(Path(name))]
    return command_line(*program_words(), "compare", *paths_for_report(saved, folders))


def _has_invalid_results(results: allocenv.Results) -> bool:
    from allocenv.core.problem.episode import DEAD_END
    from allocenv.evaluation.kinds import PRETRAINED, YOURS
    from allocenv.heuristics import HEURISTICS

    # The general heuristics may be unable to finish an episode of a user's problem, which is not the user's fault.
    excused = {name for name in HEURISTICS if results.kinds.get(name) != YOURS}
    has_illegal_plan = any(
        results.kinds.get(row.method) == YOURS or DEAD_END not in row.refused  # any baseline may get stuck
        for row in results.rows
        if not row.legal and row.method not in excused
    )
    has_bug = any(row.traceback for row in results.rows)
    has_warning = any(results.kinds.get(method) != PRETRAINED for method in results.warnings)
    return has_warning or has_illegal_plan or has_bug


def _parse_agents(arguments: Sequence[str]) -> dict[str, Sequence[object]]:
    """Group the --agent values (`AGENT` or `NAME=AGENT`) by the name of their table row."""
    from allocenv.agents.files.sources import find_agent_files
    from allocenv.evaluation.inputs.grouping import load_agent_groups

    named_sources: dict[str, list[str]] = {}
    unnamed_sources = []
    for argument in arguments:
        name, _, source = argument.partition("=")
        if name and source and not Path(argument).exists() and find_agent_files(argument) is None:
            named_sources.setdefault(name, []).append(source)
        else:
            unnamed_sources.append(argument)

    groups = load_agent_groups(unnamed_sources)
    duplicates = groups.keys() & named_sources.keys()
    if duplicates:
        raise UserError(f"--agent: two agents are called {min(duplicates)}; give one of them another NAME.")
    return {**groups, **named_sources}

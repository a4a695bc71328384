"""Options and help texts for `allocenv plan budget` and `allocenv evaluate budget`.

The commands import their implementations only when they run, so that `--help` is fast.
"""

from pathlib import Path
from typing import Annotated

import typer

from allocenv.cli import options
from allocenv.cli.evaluate import evaluate_episodes
from allocenv.utils.spelling import parse_names

#: The parameters of `evaluate budget` that apply only when replaying a run.
REPLAY_OPTIONS = ("rules", "part", "group", "batch", "warm_up", "run")


def plan_command(
    input: Annotated[
        Path,
        typer.Option(
            help="Rollout history as CSV, JSON or Parquet: prompt_id, correct (or pass_rate) and rollouts for each "
            "visit, or prompt_id, reward, step for each rollout; or a TRL or verl rollout log folder.",
        ),
    ],
    total: Annotated[int, typer.Option(min=1, help="Rollouts to allocate across the prompts in the history.")],
    rule: Annotated[
        str, typer.Option(help="Success-rate model: posterior (a Beta per prompt) or rasch (one common ability).")
    ] = "posterior",
    value: Annotated[str, typer.Option(help="Objective to maximise; see `allocenv list budget`.")] = "grpo",
    low: Annotated[int, typer.Option(min=0, help="Minimum rollouts per prompt; 0 allows skipping prompts.")] = 2,
    up: Annotated[int, typer.Option(min=1, help="Maximum rollouts per prompt.")] = 128,
    costs: Annotated[
        bool,
        typer.Option(
            "--costs",
            help="Allocate by tokens: as many as --total rollouts in equal groups would use. Needs a tokens column.",
        ),
    ] = False,
    forget: Annotated[
        float | None,
        typer.Option(help="Discount factor on earlier results at each visit (posterior only; default: 0.9)."),
    ] = None,
    columns: Annotated[
        str | None,
        typer.Option(help="Map fields to the history's column names, such as prompt_id=uid,reward=accuracy."),
    ] = None,
    out: Annotated[
        Path, typer.Option(help="Folder for allocation.csv, allocation.json, the plot and allocator.npz.")
    ] = Path("out/budget-plan"),
) -> None:
    """Allocate the next rollouts to prompts based on their history, and report the gain over equal groups."""
    from allocenv.tools.budget.plan.pipeline import plan_budget
    from allocenv.utils.console import report_console, spinner

    console = report_console()
    with spinner(console) as show_progress:
        plan = plan_budget(
            input,
            total=total,
            rule=rule,
            value=value,
            low=low,
            up=up,
            costs=costs,
            forget=forget,
            columns=columns,
            out=out,
            on_progress=show_progress,
        )
    plan.print_report(console)


def evaluate_command(
    context: typer.Context,
    rules: Annotated[str, typer.Option(help="Comma-separated rules from `allocenv list budget`, or `all`.")] = "all",
    part: Annotated[
        str | None,
        typer.Option(
            help="Prompts to replay: held-out, tuning (those used to tune the rules) or all. Default: held-out, or all "
            "with --run."
        ),
    ] = None,
    group: Annotated[int, typer.Option(min=3, max=127, help="Average rollouts per prompt.")] = 8,
    batch: Annotated[int, typer.Option(min=1, help="Maximum prompts per step.")] = 256,
    warm_up: Annotated[int, typer.Option(min=0, help="Passes with equal groups before measuring starts.")] = 2,
    run: Annotated[
        Path | None,
        typer.Option(help="Your own run to replay: a history as for `plan budget`, or in the published run's format."),
    ] = None,
    instances: options.Instances = "test",
    against: options.Against = "main",
    agent: options.Agents = None,
    seconds: options.Seconds = 1.0,
    set_: options.Params = None,
    engine: options.Engine = "local",
    address: options.Address = None,
    reference: options.Reference = None,
    animate: options.Animate = False,
    limit: options.InstanceLimit = None,
    seed: options.Seed = 0,
    seeds: options.Seeds = 1,
    processes: options.Processes = None,
    out: options.Out = None,
) -> None:
    """Compare allocation rules on a replayed GRPO run, or agents and solvers on simulated episodes.

    By default, the rules replay a run, and the options from --rules to --run apply. Outcomes are sampled from the run's
    success rates and are the same for all rules.

    Any option from --instances to --limit switches to the standard episode evaluation, as in `allocenv evaluate
    budget-episodes`.
    """
    episode_flags = options.given_options(context, [*options.EPISODE_OPTIONS, "limit"])
    if episode_flags:
        options.reject_options(
            context, REPLAY_OPTIONS, f"not available with {episode_flags[0]}, which evaluates on episodes."
        )
        evaluate_episodes(
            context,
            instances=instances,
            against=against,
            agent=agent,
            seconds=seconds,
            limit=limit,
            set_=set_,
            seed=seed,
            seeds=seeds,
            processes=processes,
            engine=engine,
            address=address,
            reference=reference,
            out=out,
            animate=animate,
        )
        return

    from allocenv.evaluation.comparisons import run_comparison
    from allocenv.problems.budget.evaluation.comparison import compare_rules
    from allocenv.problems.budget.evaluation.replay import ReplaySettings
    from allocenv.problems.budget.readers.real_run import REAL_RUN_FILE
    from allocenv.problems.budget.readers.success_rates import read_success_rates
    from allocenv.problems.budget.solvers.rules.registry import RULES

    rule_names = parse_names(rules, RULES, "--rules")
    if not part:
        part = "held-out" if run is None else "all"
    rates = read_success_rates(run, part)

    settings = ReplaySettings(group=group, batch=batch, warm_up=warm_up)
    data_name = f"{Path(run or REAL_RUN_FILE).name}, {part}"
    run_comparison(compare_rules(rates, rule_names, settings, data_name), seed, seeds, processes or 1, out)

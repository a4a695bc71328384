"""Options and help texts for `allocenv plan budget` and `allocenv data generate budget`.

The commands import their implementations only when they run, so that `--help` is fast.
"""

from pathlib import Path
from typing import Annotated

import typer

from allocenv.cli import options


def plan_command(
    input: Annotated[
        Path,
        typer.Option(
            help="Rollout history as CSV, JSON or Parquet: prompt_id, correct (or pass_rate) and rollouts for each "
            "visit, or prompt_id, reward, step for each rollout; or a TRL or verl rollout log folder.",
        ),
    ],
    total: Annotated[
        int | None,
        typer.Option(help="Rollouts in the next batch (default: one per prompt; for knapsack_rl, a group for each)."),
    ] = None,
    rule: Annotated[
        str, typer.Option(help="value_per_token chooses prompts for equal groups; knapsack_rl gives unequal groups.")
    ] = "value_per_token",
    group: Annotated[
        int | None, typer.Option(help="Rollouts per chosen prompt (default: 3; for knapsack_rl, a mean of 8).")
    ] = None,
    min_share: Annotated[
        float, typer.Option(help="Every source gets at least this fraction of the prompts that it would get at random.")
    ] = 0.5,
    columns: Annotated[
        str | None,
        typer.Option(help="Map fields to the history's column names, such as prompt_id=uid,reward=accuracy."),
    ] = None,
    out: Annotated[Path, typer.Option(help="Folder for allocation.csv, allocation.json and the plot.")] = Path(
        "out/budget-plan"
    ),
) -> None:
    """Choose the prompts of the next batch from a trainer's log, and report the gain over equal groups."""
    from allocenv.tools.budget.plan.pipeline import plan_budget
    from allocenv.utils.display.console import report_console, spinner

    console = report_console()
    with spinner(console) as show_progress:
        plan = plan_budget(
            input,
            total=total,
            rule=rule,
            group=group,
            min_share=min_share,
            columns=columns,
            out=out,
            on_progress=show_progress,
        )
    plan.print_report(console)


def generate_command(
    out: Annotated[Path, typer.Option(help="Output file: CSV if its name ends with .csv, otherwise JSON lines.")],
    prompts: Annotated[int, typer.Option(min=1, max=1_000_000, help="Number of prompts.")] = 512,
    epochs: Annotated[int, typer.Option(min=1, max=100, help="Visits to each prompt.")] = 3,
    seed: options.Seed = 0,
) -> None:
    """Write the log of a GRPO run on synthetic prompts: the correct rollouts and the tokens of each visit."""
    from allocenv.problems.budget.instances.example import write_example_log

    write_example_log(out, prompts, epochs, seed)
    typer.echo(f"Written: {out}")

"""The command `allocenv train`."""

import os
from pathlib import Path
from typing import Annotated

import typer

import allocenv
from allocenv.cli.options import Address, Columns, Engine, Format, Overrides, Processes, parse_settings
from allocenv.utils.display.console import report_console
from allocenv.utils.display.shell import command_line

OTHER_DATA = "OTHER_DATA"  # a placeholder in the suggested command
EXIT_INTERRUPTED = 130  # the shell's exit status for Ctrl-C


def train_command(
    configs: Annotated[
        list[str],
        typer.Argument(
            help="One or more of these: "
            "a problem such as vm, for its two-stage agent; a config such as vm/vmr2l; a problem with any "
            "agent, such as vm/ppo or vm/dqn; several, such as vm/two_stage,maskable_ppo; "
            "a TOML file; or a run, to continue it. "
            "Your own module:Class trains both two_stage and cma_es, and names the better.",
        ),
    ],
    input: Annotated[
        str | None,
        typer.Option(
            metavar="PATH",
            help="Your own file or folder. The pretrained agent is fine-tuned on one part and tested on the rest.",
        ),
    ] = None,
    columns: Columns = None,
    file_format: Format = None,
    overrides: Overrides = None,
    steps: Annotated[
        int | None,
        typer.Option(
            min=1, help="Number of training steps, rounded up to a whole update; short for --set train.total_steps=N."
        ),
    ] = None,
    seed: Annotated[int | None, typer.Option(help="Override the config's seed; with --seeds, the first one.")] = None,
    seeds: Annotated[
        int | None, typer.Option(min=1, max=1000, help="Train this many consecutive seeds, side by side.")
    ] = None,
    widen: Annotated[
        int,
        typer.Option(
            min=1,
            max=1024,
            help="Let PPO learn from N times the data, on up to N cores. This multiplies the environments, the "
            "minibatch and the steps, also those that you set, and raises the learning rate.",
        ),
    ] = 1,
    processes: Processes = None,
    init: Annotated[
        str | None,
        typer.Option(
            metavar="WEIGHTS",
            help="Fine-tune these weights: a pretrained name, a run, a checkpoint, a .safetensors file, or an SB3 .zip "
            "(it holds pickles, which can run any code). The learning rate falls to a fifth, unless you set one.",
        ),
    ] = None,
    out: Annotated[Path, typer.Option(help="Parent folder of the run folders.")] = Path("runs"),
    resume: Annotated[
        bool, typer.Option(help="Resume the run of the same name; --no-resume deletes it and starts over.")
    ] = True,
    progress: Annotated[bool, typer.Option(help="Show a progress bar and the validation results.")] = True,
    engine: Engine = "local",
    address: Address = None,
) -> None:
    """Train agents. A run that was stopped or killed resumes from its last checkpoint.

    Several runs, a PPO with --widen, and cma_es use the cores of this machine, or with `--engine ray` those of a
    cluster. The weights do not depend on where they run, and a run may resume elsewhere.
    """
    if progress:
        typer.echo("Loading the libraries and checking the settings.")

    settings = parse_settings(overrides, columns, file_format)
    if steps is not None:
        settings["train.total_steps"] = steps

    try:
        result = allocenv.train(
            configs,
            input=input,
            seed=seed,
            seeds=seeds,
            init=init,
            overrides=settings,
            widen=widen,
            out=out,
            resume=resume,
            progress=progress,
            processes=processes,
            engine=engine,
            address=address,
        )
    except KeyboardInterrupt as interrupt:
        typer.echo(str(interrupt))
        raise typer.Exit(EXIT_INTERRUPTED) from None

    if input is not None and not progress:  # the answer is no part of the progress
        result.print_verdicts(report_console())
    _print_next_step(result)


def _print_next_step(result: "allocenv.TrainResult") -> None:
    """Name the runs of a single problem's best agent, and print the command that evaluates all runs."""
    from allocenv.agents.config.commands import program_words  # `--help` stays fast

    if len(result.problems) == 1:
        for run in result.runs:
            if run.config.recipe == result.best.config.recipe:
                typer.echo(f"Finished: {run.folder}")

    testable = []
    for name, of_problem in result.problems.items():
        folders = [run.folder for run in of_problem.runs]
        if name in result.evaluations and (saved := result.evaluations[name].folder):
            typer.echo(f"Details: {command_line(*program_words(), 'compare', saved.parents[1])}")
        elif reason := of_problem.best.data.why_untestable:
            typer.echo(f"No verdict, since {reason}. Replace {OTHER_DATA} below with your test data.")
            typer.echo(f"Compare with the baselines: {_evaluate_command(folders)} --instances {OTHER_DATA}")
        else:
            testable += folders

    if testable:
        is_evaluated = len(result.evaluations) == len(result.problems)
        purpose = "Save this evaluation for a report" if is_evaluated else "Compare with the baselines"
        typer.echo(f"{purpose}: {_evaluate_command(testable)}")


def _evaluate_command(folders: list[Path]) -> str:
    """Return the command for these runs. It names their common folder, unless that holds older runs too."""
    from allocenv.agents.config.commands import program_words  # `--help` stays fast
    from allocenv.agents.files.runs import find_runs

    parent = Path(os.path.commonpath(folders))
    return command_line(
        *program_words(), "evaluate", *([parent] if set(find_runs(parent)) <= set(folders) else folders)
    )

"""The command `allocenv train`."""

from functools import partial
from pathlib import Path
from typing import Annotated

import typer

import allocenv
from allocenv.cli.options import Address, Engine, Overrides, Processes
from allocenv.utils.errors import ArgumentError
from allocenv.utils.shell import command_line

OTHER_DATA = "OTHER_DATA"  # a placeholder in the suggested command
EXIT_INTERRUPTED = 130  # the shell's exit status for Ctrl-C


def train_command(
    config: Annotated[
        str,
        typer.Argument(
            help="A problem such as vm, for its two-stage agent; a config such as vm/vmr2l; a problem with any "
            "agent, such as vm/ppo or vm/stable_baselines3:DQN; several, such as vm/two_stage,maskable_ppo; "
            "or a TOML file. Your own module:Class trains both two_stage and cma_es, and names the better.",
        ),
    ],
    overrides: Overrides = None,
    steps: Annotated[
        int | None, typer.Option(min=1, help="Length of the training; short for --set train.total_steps=N.")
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
            "(it holds pickles, which can run any code).",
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
    """Train an agent. A run that was stopped or killed resumes from its last checkpoint.

    Several seeds, a PPO with --widen, and cma_es use the cores of this machine, or with `--engine ray` those of a
    cluster. The weights do not depend on where they run, and a run may resume elsewhere.
    """
    # Deferred, so that `--help` stays fast.
    from allocenv.agents.config import RunConfig
    from allocenv.agents.config.commands import program_words
    from allocenv.agents.config.several import configs_named
    from allocenv.agents.engines.options import EngineOptions
    from allocenv.agents.engines.side_by_side import engine_for_runs, train_side_by_side
    from allocenv.agents.shards.settings import widened
    from allocenv.agents.training_data import listed_validation_instances
    from allocenv.evaluation.inputs.from_runs import has_seen_all_its_data
    from allocenv.utils.workers import default_processes

    if steps is not None:
        overrides = [*(overrides or []), f"train.total_steps={steps}"]

    run_seeds: list[int] = []
    pool_engine = None
    has_several_agents = False
    if seeds is not None:
        first_name, *other_names = configs_named(config, overrides or [], init, needs_ppo=widen > 1)
        has_several_agents = bool(other_names)
        first_config = widened(RunConfig.load(first_name, overrides or [], seed), widen)
        run_seeds = list(range(first_config.seed, first_config.seed + seeds))
        pool_engine = engine_for_runs(EngineOptions(engine, address, processes), seeds * [first_config.train])

    if pool_engine is None and engine == "local" and seeds not in (None, 1) and processes not in (None, 1):
        raise ArgumentError("`processes`: `seeds` train side by side only on the CPU.")

    train = partial(
        allocenv.train, config, init=init, overrides=overrides, widen=widen, out=out, resume=resume, progress=progress
    )
    try:
        if pool_engine is None:
            train = partial(train, processes=processes, engine=engine, address=address)
            runs = [train(seed=run_seed) for run_seed in run_seeds] if run_seeds else [train(seed=seed)]
        else:
            if engine == "local" and first_config.train.shards > 1:
                train = partial(train, processes=max((processes or default_processes()) // len(run_seeds), 1))
            train_fns = {f"seed {run_seed}": partial(train, seed=run_seed) for run_seed in run_seeds}
            runs = train_side_by_side(train_fns, first_config, pool_engine, out)
    except KeyboardInterrupt as interrupt:
        if seeds or not progress:  # a single run's progress has said how to resume
            typer.echo(str(interrupt))
        raise typer.Exit(EXIT_INTERRUPTED) from None

    for run in runs:
        typer.echo(f"Finished: {run}")

    agent_folder = run.parent if seeds else run  # evaluating the parent folder includes every seed
    if has_several_agents:
        agent_folder = agent_folder.parent
    command = command_line(*program_words(), "evaluate", agent_folder)
    run_config = RunConfig.load(run / "config.toml")
    if has_seen_all_its_data(run_config):
        command += f" --instances {OTHER_DATA}"
        typer.echo(
            f"The agent has seen all of its source. For {OTHER_DATA}, name another file or folder, or make one with "
            "`allocenv data generate` and another --seed."
        )
    elif listed_validation_instances(run_config):
        command += f" --instances {OTHER_DATA}"
        typer.echo(f"Its `source` has chosen the checkpoint. For {OTHER_DATA}, name your test data.")
    typer.echo(f"Compare it with the baselines: {command}")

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
            "or a TOML file. Your own module:Class trains both two_stage and cma_es, and names the better."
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
    processes: Processes = None,
    init: Annotated[
        str | None,
        typer.Option(
            help="Fine-tune these weights: a pretrained name, a run, a checkpoint, a .safetensors file, or an SB3 .zip "
            "(it holds pickles, which can run any code)."
        ),
    ] = None,
    out: Annotated[Path, typer.Option(help="Parent folder of the run folders.")] = Path("runs"),
    resume: Annotated[
        bool, typer.Option(help="Resume the run of the same name; --no-resume deletes it and starts over.")
    ] = True,
    progress: Annotated[bool, typer.Option(help="Show a progress bar and the validation results.")] = True,
    engine: Engine = "local",
    address: Address = None,
    env_runners: Annotated[
        int | None,
        typer.Option(min=1, help="Ray only: processes that share the train.n_envs environments (default: 1)."),
    ] = None,
    learners: Annotated[
        int | None,
        typer.Option(min=0, help="Ray only: processes that share the update (default: 0, the main process)."),
    ] = None,
) -> None:
    """Train an agent. A run that was stopped or killed resumes from its last checkpoint.

    `--engine ray` trains two_stage, ppo and maskable_ppo with RLlib's PPO on a cluster. It writes the same files, and a
    run can switch engines. A run resumed on a cluster keeps its weights and optimiser state but starts fresh episodes.
    cma_es plays each generation on all cores, or on all CPUs of the cluster, and gets the same weights on any of them.
    With --seeds, and without --env-runners and --learners, each CPU of the cluster trains a whole seed of any agent.
    """
    # Deferred, so that `--help` stays fast.
    from allocenv.agents.config import RunConfig
    from allocenv.agents.config.commands import program_words
    from allocenv.agents.config.several import configs_named
    from allocenv.agents.engines.options import EngineOptions
    from allocenv.agents.engines.side_by_side import engine_for_runs, train_side_by_side
    from allocenv.agents.loading.training_data import listed_validation_instances
    from allocenv.evaluation.inputs.from_runs import has_seen_all_its_data

    if steps is not None:
        overrides = [*(overrides or []), f"train.total_steps={steps}"]

    run_seeds: list[int] = []
    pool_engine = None
    has_several_agents = False
    if seeds is not None:
        first_name, *other_names = configs_named(config, overrides or [], init, needs_ppo=False)
        has_several_agents = bool(other_names)
        first_config = RunConfig.load(first_name, overrides or [], seed)
        run_seeds = list(range(first_config.seed, first_config.seed + seeds))
        if env_runners is None and learners is None:
            pool_engine = engine_for_runs(EngineOptions(engine, address, processes), seeds * [first_config.train])

    if pool_engine is None and seeds not in (None, 1) and processes not in (None, 1):
        raise ArgumentError("`processes`: `seeds` train side by side only on the CPU, and without RLlib.")

    train = partial(allocenv.train, config, init=init, overrides=overrides, out=out, resume=resume, progress=progress)
    try:
        if pool_engine is None:
            cluster = {"engine": engine, "address": address, "env_runners": env_runners, "learners": learners}
            train = partial(train, processes=processes, **cluster)
            runs = [train(seed=run_seed) for run_seed in run_seeds] if run_seeds else [train(seed=seed)]
        else:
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

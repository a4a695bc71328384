"""Command line. Heavy imports happen inside the commands to keep `--help` fast."""

import sys
from collections.abc import Callable, Mapping
from contextlib import nullcontext
from functools import partial
from importlib import import_module
from inspect import Parameter, Signature, signature
from pathlib import Path
from typing import Annotated, Any

import typer
import typer.core

from allocenv.problems import PROBLEMS, REGISTRY

app = typer.Typer(
    name="allocenv",
    help="Train agents for allocation problems, compare them with other solvers, and plan on real data.",
    no_args_is_help=True,
    rich_markup_mode=None,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": ["-h", "--help"]},
)

EPISODES = "-episodes"  # suffix of the comparison on environment episodes where a problem has its own `evaluate`
WITH_COMMANDS = ("vm", "storage", "task", "budget", "experts")
GROUPS = {
    "evaluate": "Compare policies and solvers on the same data and rules, with confidence intervals.",
    "plan": "Compute a feasible plan for real data, with an optimality bound where known.",
}
Overrides = Annotated[
    list[str] | None,
    typer.Option("--set", help="Override a config value, such as train.learning_rate=1e-4. Repeatable."),
]
Where = Annotated[str, typer.Option(help="local, or ray for a Ray cluster (pip install 'allocenv[ray]').")]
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
Readme = Annotated[
    Path | None,
    typer.Option(
        help="Insert the table into this file, between its markers <!-- PROBLEM-instances:start/end --> or, for a "
        "trace or a recorded run, <!-- PROBLEM:start/end -->. For a further table, give its markers and the folder "
        "--out the same name, PROBLEM-instances-ANYTHING."
    ),
]


class _Problems(typer.core.TyperGroup):
    """Command group with one command per problem, also for a custom `module:Class`.

    Only the `commands.py` of the problem asked for is imported.
    """

    def get_command(self, ctx: Any, cmd_name: str) -> Any:
        if cmd_name not in self.commands:
            problem = cmd_name.removesuffix(EPISODES)
            for each in [problem] if problem in PROBLEMS else REGISTRY:
                for name, function in _commands_of(self.name or "", each).items():
                    self.commands[name] = _click_command(name, function)
        return self.commands.get(cmd_name)

    def list_commands(self, ctx: Any) -> list[str]:
        for problem in REGISTRY:
            self.get_command(ctx, problem)
        return list(self.commands)


class _Evaluate(_Problems):
    """Command group of `evaluate`; options that only the comparison on fixed instances has select that command."""

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        own, fixed = (self.get_command(ctx, f"{args[0]}{suffix}") for suffix in ("", EPISODES))
        if own is not None and fixed is not None:
            asked = {text.split("=")[0] for text in args[1:] if text.startswith("--")}
            known, others = ({name for each in command.params for name in each.opts} for command in (own, fixed))
            if asked - known and asked - known <= others:
                args = [f"{args[0]}{EPISODES}", *args[1:]]
        return super().resolve_command(ctx, args)


def _commands_of(group: str, problem: str) -> Mapping[str, Callable[..., Any]]:
    """Return the commands that a problem adds to a group, from its `commands.py` or those for every problem.

    A problem with its own `evaluate_command` keeps the comparison on fixed instances beside it.
    """
    supplied = import_module(f"allocenv.cli.problems.{problem}") if problem in WITH_COMMANDS else None
    if group == "data":
        return getattr(supplied, "DATA_COMMANDS", {})
    own = getattr(supplied, f"{group}_command", None)
    general: Any = {"evaluate": evaluate_instances, "plan": plan_instance}.get(group)
    if own is None:
        return {} if general is None else {problem: general}
    if group == "evaluate":
        return {problem: _own_evaluation(problem, own), f"{problem}{EPISODES}": general}
    return {problem: own}


def _click_command(name: str, function: Callable[..., Any]) -> Any:
    alone = typer.Typer(add_completion=False, rich_markup_mode=None, pretty_exceptions_enable=False)
    alone.command(name)(function)
    return typer.main.get_command(alone)


@app.command()
def train(
    config: Annotated[Path, typer.Argument(help="TOML file, or name of a shipped config such as vm/two_stage.")],
    set_: Overrides = None,
    seed: Annotated[int | None, typer.Option(help="Override the config's seed.")] = None,
    out: Annotated[Path, typer.Option(help="Parent folder of the run folders.")] = Path("runs"),
    resume: Annotated[
        bool, typer.Option(help="Resume the run of the same name; --no-resume deletes it and starts over.")
    ] = True,
    progress: bool = True,
    engine: Where = "local",
    address: Address = None,
    env_runners: Annotated[
        int, typer.Option(min=1, help="Ray only: processes that share the train.n_envs environments.")
    ] = 1,
    learners: Annotated[
        int, typer.Option(min=0, help="Ray only: processes that share the update; 0: the main process.")
    ] = 0,
) -> None:
    """Train an agent. A run that was stopped or killed resumes exactly where it left off.

    `--engine ray` trains two_stage, ppo and maskable_ppo with RLlib's PPO on a cluster. It writes the same files, and a
    run can switch engines. A run resumed on a cluster keeps its weights and optimiser state but starts fresh episodes.
    """
    from allocenv.agents import build_agent
    from allocenv.agents.checkpoint import read_header
    from allocenv.agents.config import RunConfig
    from allocenv.agents.train import Validation, reference_lines
    from allocenv.agents.train import train as run_training

    settings = RunConfig.load(config, set_ or [], seed)
    builder: Any = nullcontext(build_agent)
    if engine != "local" or address is not None:
        from allocenv.agents.engines import ray_builder

        builder = ray_builder(settings, engine, address, env_runners, learners)
    folder = settings.folder(out)
    judge = Validation(settings.make_problem(), settings.train.n_eval_episodes)
    with builder as build:
        lines = reference_lines(judge, folder / "references")
        result = run_training(settings, folder, progress, resume, judge, lines, build)
    typer.echo(f"{'Finished' if result.finished else 'Stopped'}: {result.folder} (best: {result.best or result.last})")
    if not result.finished:
        raise typer.Exit(130)
    if result.best and read_header(result.best).step == 0:
        typer.echo("Warning: no checkpoint beat the initial weights, so `evaluate` will use those.", err=True)


@app.command()
def tune(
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
    from allocenv.agents.engines import expect_engine
    from allocenv.agents.engines.tuning import tune_on_cluster
    from allocenv.agents.tune import run_tuning

    settings = RunConfig.load(config, set_ or [])
    folder = settings.folder(out).with_name(f"{settings.name}-tune")
    on_cluster = partial(tune_on_cluster, address=address) if expect_engine(engine, address) == "ray" else None
    try:
        best = run_tuning(settings, str(config), folder, trials, progress, on_cluster)
    except KeyboardInterrupt:
        typer.echo(f"Stopped: {folder}. The same command goes on.")
        raise typer.Exit(130) from None
    if best is None:
        raise typer.Exit(1)


@app.command(name="list")
def list_(
    name: Annotated[str | None, typer.Argument(help="Show this problem, or this config, such as vm/two_stage.")] = None,
) -> None:
    """List problems, agents, solvers, instance sets, shipped weights and configs."""
    from allocenv.agents.config import config_names, find_config
    from allocenv.cli.listing import print_all, print_problem

    if name is None:
        print_all()
    elif name in config_names():
        typer.echo(find_config(name).read_text(encoding="utf-8"), nl=False)
    else:
        print_problem(name)


exports = typer.Typer(
    cls=_Problems,
    help="Export trained policies as weights, C, ONNX or TorchScript.",
    no_args_is_help=True,
    rich_markup_mode=None,
)
app.add_typer(exports, name="export")


@exports.callback()
def _offer_converters(context: typer.Context) -> None:
    """Give problem commands access to the policy converters; problems cannot import torch."""

    def converter(style: str) -> Any:
        from allocenv.agents.export import CONVERTERS

        return CONVERTERS[style]

    context.obj = converter


@exports.command(name="weights")
def export_weights(
    run: Annotated[Path, typer.Argument(help="Run folder of a training.")],
    name: Annotated[str, typer.Option(help="File name of the weights and their card, such as vm_two_stage.")],
    out: Annotated[Path, typer.Option(help="Folder for both files.")] = Path("agents/pretrained"),
    which: Annotated[str, typer.Option(help="Checkpoint: best, last, or its name.")] = "best",
    only: Annotated[
        list[str] | None,
        typer.Option(
            help="Problem parameter that must equal its training value for the weights to be used. Repeatable."
        ),
    ] = None,
) -> None:
    """Export a run's weights as safetensors, with a model card: config, versions, seed, results."""
    from allocenv.agents.export import export_run

    typer.echo(f"Written: {export_run(run, which, name, out, only or [])}")


def evaluate_instances(
    context: typer.Context,
    instances: Annotated[
        str | None,
        typer.Option(
            help="Instance set; see `allocenv list PROBLEM` (default: `default`; with --agent, its training problem)."
        ),
    ] = None,
    against: Annotated[str, typer.Option(help="Comma-separated solvers to compare, or `all`.")] = "all",
    agent: Annotated[
        list[str] | None,
        typer.Option("--agent", "--policies", help="Run folder of a trained agent to include. Repeatable."),
    ] = None,
    seconds: Annotated[
        float, typer.Option(help="Time limit per solver and instance, in seconds of work on the reference machine.")
    ] = 1.0,
    limit: Annotated[int | None, typer.Option(min=1, help="Use only the first N instances.")] = None,
    set_: Annotated[list[str] | None, typer.Option("--set", help="Override a problem parameter (key=value).")] = None,
    seed: Seed = 0,
    seeds: Seeds = 1,
    processes: Processes = None,
    engine: Where = "local",
    address: Address = None,
    reference: Annotated[
        str | None, typer.Option(help="Baseline for paired differences (default: the best non-oracle contender).")
    ] = None,
    out: Out = None,
    readme: Readme = None,
    animate: Annotated[
        bool, typer.Option("--animate", help="With --out: also animate the best plan of the first instance (GIF).")
    ] = False,
) -> None:
    """Compare heuristics, search, exact solvers and agents on fixed instances.

    Results are reproducible; only measured times differ. The exit status is 1 if a contender's results are invalid: a
    plan is infeasible, a policy uses future information without the prefix `oracle_`, or an agent was trained on these
    instances.
    """
    from allocenv.agents.engines import Choice

    choice = Choice(engine, address, processes)
    from allocenv.agents.evaluation import EvaluateOptions, run_evaluation
    from allocenv.heuristics import HEURISTICS

    problem = (context.info_name or "").removesuffix(EPISODES)
    options = EvaluateOptions(
        instances, against, tuple(agent or []), seconds, limit, tuple(set_ or []), seed, seeds, reference,
        choice,
    )  # fmt: skip
    results = run_evaluation(problem, options, out, readme, animate)
    # General heuristics may be unable to finish a problem of one's own.
    if results.warnings or not all(row.legal or row.contender in HEURISTICS for row in results.rows):
        raise typer.Exit(1)


def _own_evaluation(problem: str, own: Callable[..., Any]) -> Callable[..., None]:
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
        from allocenv.evaluation import run_comparison
        from allocenv.evaluation.output import expect_targets, marks_of

        expect_targets(out, readme, marks_of(problem, own=True))
        run_comparison(own(**own_options), seed, seeds, processes or 1, out, readme)

    shared = [each for each in signature(command).parameters.values() if each.kind is not Parameter.VAR_KEYWORD]
    parameters = [*signature(own).parameters.values(), *shared]
    told: Any = command  # Typer reads the options from these attributes
    told.__signature__ = Signature(parameters)
    told.__annotations__ = {each.name: each.annotation for each in parameters}
    told.__doc__ = own.__doc__
    return command


def plan_instance(
    context: typer.Context,
    instances: Annotated[str, typer.Option(help="Instance set; see `allocenv list PROBLEM`.")] = "default",
    number: Annotated[int, typer.Option(min=0, help="Index of the instance in the set, from 0.")] = 0,
    time: Annotated[str, typer.Option(help="Planning time limit, such as 5s, 500ms or 2m.")] = "5s",
    set_: Annotated[list[str] | None, typer.Option("--set", help="Override a problem parameter (key=value).")] = None,
    seed: Annotated[int, typer.Option(min=0, help="Random seed.")] = 0,
    agent: Annotated[str | None, typer.Option(help="Run folder of a trained agent that joins the solvers.")] = None,
    out: Annotated[Path, typer.Option(help="Folder for plan.json and picture.png.")] = Path("out/plan"),
) -> None:
    """Plan one instance of an instance set, and write the actions, the objective and its bound."""
    from allocenv.agents.evaluation import run_plan
    from allocenv.core.clock import parse_seconds

    run_plan(context.info_name or "", tuple(set_ or []), instances, number, parse_seconds(time), seed, out, agent)


@app.command()
def compare(
    runs: Annotated[
        list[Path], typer.Argument(help="Folders written by `allocenv evaluate --out`, `train` or `tune`.")
    ],
    reference: Annotated[
        str | None, typer.Option(help="Baseline for paired differences (default: the best non-oracle contender).")
    ] = None,
    html: Annotated[Path, typer.Option(help="HTML report with all tables, charts and figures.")] = Path(
        "out/report.html"
    ),
    markdown: Annotated[Path | None, typer.Option(help="Also write the tables to this Markdown file.")] = None,
    latex: Annotated[
        Path | None, typer.Option(help="Also write them to this LaTeX file, for \\input; needs booktabs.")
    ] = None,
    readme: Annotated[
        Path | None,
        typer.Option(
            help="Insert each table into this file, between its <!-- PROBLEM-instances:start/end --> markers."
        ),
    ] = None,
) -> None:
    """Compare results in the terminal and in a self-contained HTML report."""
    from allocenv.agents.comparison import run_comparison

    run_comparison(runs, reference, html, markdown, readme, latex)


data = typer.Typer(cls=_Problems, invoke_without_command=True, rich_markup_mode=None)
generate = typer.Typer(
    cls=_Problems,
    help="Generate synthetic data in a format that `plan` reads.",
    no_args_is_help=True,
    rich_markup_mode=None,
)
data.add_typer(generate, name="generate")
app.add_typer(data, name="data")


@data.callback()
def list_data(context: typer.Context) -> None:
    """List, download, convert and generate data. Without a command: published data sets, licences and data folder."""
    if context.invoked_subcommand is None:
        from allocenv.datasets.download import print_data

        print_data()


@data.command(name="get")
def get_data_sets(
    names: Annotated[
        list[str] | None,
        typer.Argument(metavar="NAME", help="Data set listed by `allocenv data`, or a problem (default: all)."),
    ] = None,
    base: Annotated[
        str | None,
        typer.Option(
            help="URL of a mirror to use instead of GitHub, with OWNER/REPOSITORY/COMMIT/PATH below it; also file://."
        ),
    ] = None,
) -> None:
    """Download published data sets. They are verified and converted for the benchmarks; valid files are kept."""
    from allocenv.datasets.download import get_data

    if not get_data(names or (), base):
        raise typer.Exit(1)


def _give_pretrained(context: typer.Context) -> None:
    """Give problem commands access to pretrained policies as solvers; problems cannot import agents."""

    def solvers(problem: Any) -> Any:
        from allocenv.agents.solvers import shipped_solvers

        return shipped_solvers(problem)

    context.obj = solvers
    if context.info_name == "plan":
        from allocenv.core.clock import ended_by_interrupt

        context.with_resource(ended_by_interrupt())


for _name, _help in GROUPS.items():
    _group = typer.Typer(
        cls=_Evaluate if _name == "evaluate" else _Problems, help=_help, no_args_is_help=True, rich_markup_mode=None
    )
    _group.callback()(_give_pretrained)
    app.add_typer(_group, name=_name)


def main() -> None:
    """Run the command line; report user errors in one line."""
    try:
        app(prog_name="allocenv")
    except (ValueError, OSError) as error:
        from allocenv.core.files import one_line

        typer.echo(f"Error: {one_line(str(error), 1000)}", err=True)
        sys.exit(2)

"""The `allocenv` entry point. Commands defer slow imports until they run, which keeps `--help` fast."""

import atexit
import gc
import io
import re
import sys
from typing import Annotated

import typer

import allocenv
from allocenv.cli.benchmark import benchmark_command
from allocenv.cli.compare import compare_command
from allocenv.cli.compile import compile_command
from allocenv.cli.data import data_command, get_command
from allocenv.cli.export import export_example, export_onnx, export_weights
from allocenv.cli.groups import EvaluateGroup, MainGroup, PlanGroup, ProblemGroup
from allocenv.cli.list import list_command
from allocenv.cli.train import train_command
from allocenv.cli.tune import tune_command
from allocenv.cli.vote import vote_command
from allocenv.cli.watch import watch_command
from allocenv.core.solving.clock import ended_by_interrupt
from allocenv.utils.code.trust import trust_code
from allocenv.utils.errors import ArgumentError, UserError, WriteError, is_bug, one_line, reason_of

USER_ERROR = 2  # the same exit status as for an invalid option
MAX_ERROR_LENGTH = 1000
GROUP_EPILOG = "For the details and options of a command, add --help after its name."

#: A keyword argument in the message of an `ArgumentError`, such as `out` or `engine='ray'`.
_KEYWORD_ARGUMENT = re.compile(
    r"`(?P<name>address|against|agents?|beam|budget|by|compare|engine|export|html|input|latex|leaderboard|limit|"
    r"markdown|metrics|out|processes|quick|real|reference|resume|rule|sampled|seconds|seed|seeds|show|steps|tasks|"
    r"validation|widen)"
    r"(?:='(?P<value>\w+)'|(?P<is_off>=False))?`"
)

app = typer.Typer(
    name="allocenv",
    cls=MainGroup,
    help="Train agents for allocation problems, compare them with other solvers, and plan on real data.",
    no_args_is_help=True,
    rich_markup_mode=None,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": ["-h", "--help"]},
)


def _add_group(parent: typer.Typer, name: str, summary: str, cls: type[ProblemGroup] = ProblemGroup) -> typer.Typer:
    """Add a group whose commands come from the table in `commands.py`."""
    group = typer.Typer(cls=cls, help=summary, epilog=GROUP_EPILOG, no_args_is_help=True, rich_markup_mode=None)
    parent.add_typer(group, name=name)
    return group


def _print_version(requested: bool) -> None:
    if requested:
        typer.echo(f"allocenv {allocenv.__version__}")
        raise typer.Exit


@app.callback()
def _global_options(
    context: typer.Context,
    version: Annotated[
        bool, typer.Option("--version", callback=_print_version, help="Show the version and exit.")
    ] = False,
    is_trusted: Annotated[
        bool, typer.Option("--trust-code", help="Let runs, model cards and configs run the code that came with them.")
    ] = False,
) -> None:
    """Handle the options that precede a command."""
    if is_trusted:
        context.with_resource(trust_code())


def _end_search_on_interrupt(context: typer.Context) -> None:
    """Let Ctrl-C end the search early, so that the best plan so far is still written."""
    context.with_resource(ended_by_interrupt())


app.command("train")(train_command)
app.command("benchmark")(benchmark_command)
app.command("tune")(tune_command)
app.command("compare")(compare_command)
app.command("watch")(watch_command)
app.command("list")(list_command)
app.command("vote")(vote_command)
app.command("compile")(compile_command)

_add_group(
    app,
    "evaluate",
    "Compare agents and solvers on the same instances.\n\n"
    "Name problems or folders of runs: `allocenv evaluate runs` compares each agent with the baselines of its problem.",
    EvaluateGroup,
)

plan = _add_group(
    app, "plan", "Compute a feasible plan from a file. It has an optimality bound where known.", PlanGroup
)
plan.callback()(_end_search_on_interrupt)

check = _add_group(
    app, "check", "Check a custom problem (module:Class) for errors, or whether a VM plan is still valid."
)
check.callback()(_end_search_on_interrupt)

export = _add_group(app, "export", "Export a trained agent, as weights or as ONNX, or an example to edit.")
export.command("example")(export_example)
export.command("onnx")(export_onnx)
export.command("weights")(export_weights)

data = typer.Typer(cls=ProblemGroup, epilog=GROUP_EPILOG, invoke_without_command=True, rich_markup_mode=None)
data.callback()(data_command)
data.command("get")(get_command)
_add_group(data, "generate", "Write a synthetic input file for `train`, `evaluate` and `plan`, or a whole set.")
app.add_typer(data, name="data")


def _as_flag(keyword: re.Match[str]) -> str:
    """Return the command-line form of a keyword argument, such as `--engine ray`."""
    name = "agent" if keyword["name"] == "agents" else keyword["name"].replace("_", "-")
    flag = f"--no-{name}" if keyword["is_off"] else f"--{name}"
    return f"{flag} {keyword['value']}" if keyword["value"] else flag


def _describe(error: Exception) -> str:
    """Return the message of an error that is no bug, in the terms of the command line."""
    if isinstance(error, ArgumentError):
        return _KEYWORD_ARGUMENT.sub(_as_flag, str(error))

    is_from_system = isinstance(error, OSError) and error.errno is not None and not isinstance(error, WriteError)
    if is_from_system:
        filename = getattr(error, "filename", None)
        return f"{filename}: {reason_of(error)}." if filename else f"{reason_of(error).capitalize()}."
    return str(error)


def _skip_last_collection() -> None:
    """Freeze the collector, unless a library that is built with nanobind, such as Triton, would then report leaks."""
    if not any(metaclass.__module__ == "nanobind" for metaclass in type.__subclasses__(type)):
        gc.freeze()


def main() -> None:
    """Run the command line. Bad input and failed writes are reported in one line; a bug keeps its traceback."""
    # Windows encodes redirected output in a code page, which lacks the letters of most languages.
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors="backslashreplace")

    # Python would search all the objects of torch and numba for garbage, again and again and at its exit, for seconds.
    gc.set_threshold(100_000)
    atexit.register(_skip_last_collection)

    try:
        app(prog_name="allocenv")
    except (UserError, OSError) as error:
        if is_bug(error):
            raise
        typer.echo(f"Error: {one_line(_describe(error), MAX_ERROR_LENGTH)}", err=True)
        sys.exit(USER_ERROR)
    except MemoryError as error:  # the input is within our limits, but not within this machine's
        detail = f" ({one_line(str(error))})" if str(error) else ""
        typer.echo(f"Error: out of memory{detail}. Use a smaller input, or a machine with more memory.", err=True)
        sys.exit(USER_ERROR)

"""The main group of commands, and the groups with one command per problem, such as `allocenv plan vm`."""

import os
import sys
from typing import Any

import typer
import typer.core

from allocenv.cli.commands import Command, commands_of
from allocenv.cli.evaluate import evaluate_episodes
from allocenv.cli.placeholders import set_placeholders
from allocenv.cli.repeated import merge_repeated
from allocenv.problems.registry import PROBLEMS, REGISTRY, problem_hint, split_form
from allocenv.tools.registry import validate_can_plan

HELP_SECTIONS = {
    "Commands": (
        "train",
        "evaluate",
        "compare",
        "watch",
        "tune",
        "benchmark",
        "list",
        "data",
        "check",
        "export",
        "compile",
    ),
    "Commands for operators": ("plan", "vote"),
}


class _Group(typer.core.TyperGroup):
    """A group whose commands show our placeholders in their help, and lose no option that is given twice."""

    def __init__(self, **arguments: Any) -> None:
        super().__init__(**arguments)
        for command in self.commands.values():
            set_placeholders(command)

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        name, command, words = super().resolve_command(ctx, args)
        if command is None or isinstance(command, _Group) or ctx.resilient_parsing:
            return name, command, words
        return name, command, merge_repeated(command, words)


class MainGroup(_Group):
    """The group `allocenv`. Its help lists the commands in `HELP_SECTIONS`, before the options."""

    def format_help_text(self, ctx: Any, formatter: Any) -> None:
        super().format_help_text(ctx, formatter)

        for title, names in HELP_SECTIONS.items():
            with formatter.section(title):
                formatter.write_dl([(name, self.commands[name].get_short_help_str(sys.maxsize)) for name in names])

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        """Write nothing after the options."""


class ProblemGroup(_Group):
    """A group that loads each problem's commands on first use.

    Contexts and commands are typed as `Any` because newer versions of Typer replace Click's classes with private ones.
    """

    def get_command(self, ctx: Any, cmd_name: str) -> Any:
        if cmd_name not in self.commands:
            if split_form(cmd_name)[0] in PROBLEMS:
                self._add_commands_of(cmd_name)
            else:  # a command not named after a problem, such as `data convert`, or a typo
                self._add_all_commands()
        return self.commands.get(cmd_name)

    def list_commands(self, ctx: Any) -> list[str]:
        self._add_all_commands()
        return list(self.commands)

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        """List the commands with their whole first sentence. Problems that have the same one share a line."""
        names_by_summary: dict[str, list[str]] = {}
        for name in self.list_commands(ctx):
            names_by_summary.setdefault(self.commands[name].get_short_help_str(sys.maxsize), []).append(name)

        with formatter.section("Commands"):
            formatter.write_dl([(", ".join(names), summary) for summary, names in names_by_summary.items()])

    def _add_all_commands(self) -> None:
        for problem_name in REGISTRY:
            self._add_commands_of(problem_name)

    def _add_commands_of(self, problem_name: str) -> None:
        for name, function in commands_of(problem_name, self.name or "").items():
            if name not in self.commands:
                self.commands[name] = _to_click_command(name, function)


class EvaluateGroup(ProblemGroup):
    """The group `evaluate`, which takes the path of a run in place of a problem."""

    def collect_usage_pieces(self, ctx: Any) -> list[str]:
        return ["PROBLEM|RUN...", "[OPTIONS]"]

    def format_options(self, ctx: Any, formatter: Any) -> None:
        """Write the options that all problems and runs share."""
        _to_click_command("evaluate", evaluate_episodes).format_options(ctx, formatter)
        self.format_commands(ctx, formatter)

    def get_command(self, ctx: Any, cmd_name: str) -> Any:
        command = super().get_command(ctx, cmd_name)
        if command is None and (os.path.dirname(cmd_name) or os.path.exists(cmd_name)):
            return _to_click_command(cmd_name, evaluate_episodes)
        return command

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        name = args[0]
        if not ctx.resilient_parsing and self.get_command(ctx, name) is None:
            ctx.fail(
                f"Expected a problem ({', '.join(REGISTRY)}) or a folder that `allocenv train` has written, "
                f"such as runs; got {name!r}, but there is no such folder here{problem_hint(name)}."
            )
        return super().resolve_command(ctx, args)


class PlanGroup(ProblemGroup):
    """The group `plan`. Given a problem that cannot plan, it names those that can."""

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        if split_form(args[0])[0] in PROBLEMS and not ctx.resilient_parsing:
            validate_can_plan(args[0])
        return super().resolve_command(ctx, args)


def _to_click_command(name: str, function: Command) -> Any:
    app = typer.Typer(add_completion=False, rich_markup_mode=None, pretty_exceptions_enable=False)
    app.command(name)(function)
    command = typer.main.get_command(app)
    set_placeholders(command)
    return command

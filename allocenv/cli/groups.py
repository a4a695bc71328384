"""Command groups with one command per problem, such as `allocenv plan vm`."""

from collections.abc import Callable, Mapping
from importlib import import_module
from typing import Any

import typer
import typer.core

from allocenv.cli.evaluate import EPISODES, evaluate_instances, own_evaluation
from allocenv.cli.plan import plan_instance
from allocenv.problems.registry import PROBLEMS, REGISTRY

WITH_COMMANDS = ("vm", "storage", "task", "budget", "experts")  # the modules of `cli/problems`


class ProblemGroup(typer.core.TyperGroup):
    """Command group with one command per problem, also for a custom `module:Class`.

    Only the module of the problem asked for is imported.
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


class EvaluateGroup(ProblemGroup):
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
    """Return the commands that a problem adds to a group, from `cli/problems` or those for every problem.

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
        return {problem: own_evaluation(problem, own), f"{problem}{EPISODES}": general}
    return {problem: own}


def _click_command(name: str, function: Callable[..., Any]) -> Any:
    alone = typer.Typer(add_completion=False, rich_markup_mode=None, pretty_exceptions_enable=False)
    alone.command(name)(function)
    return typer.main.get_command(alone)

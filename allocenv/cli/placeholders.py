"""The words that stand for an option's value in the help, such as `--steps N`. Typer would show Python's types."""

from pathlib import Path
from typing import Any, get_args

from allocenv.utils.code.type_hints import signature_of

BY_TYPE = {int: "N", float: "NUMBER", Path: "PATH"}
BY_OPTION = {"--set": "KEY=VALUE", "--address": "HOST:PORT", "--against": "METHODS", "--reference": "METHOD"}


def set_placeholders(command: Any) -> None:
    """Give each option of a command of Typer a placeholder, unless it has one or shows its choices."""
    for option in command.params:
        if option.param_type_name == "argument":
            option.display_type_rich = lambda ctx: None  # Typer has no setting that hides an argument's type
            continue
        if option.metavar or option.is_flag:
            continue

        flag = max(option.opts, key=len)
        by_type = {**BY_TYPE, str: flag.lstrip("-").upper()}
        annotation = signature_of(command.callback).parameters[option.name].annotation
        option.metavar = BY_OPTION.get(flag) or by_type.get(_value_type(annotation))


def _value_type(annotation: Any) -> Any:
    """Return the `int` of `int | None`, of `list[int]` or of `Annotated[int, ...]`."""
    arguments = get_args(annotation)
    return _value_type(arguments[0]) if arguments else annotation

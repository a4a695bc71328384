"""Options that are given more than once. Click would keep only the last, without a word."""

from collections.abc import Sequence
from typing import Any

from allocenv.utils.errors import UserError, one_line

#: The options whose value is a list with commas between its entries.
LIST_OPTIONS = ("--against", "--carry", "--columns", "--metrics", "--stack", "--tasks")


def merge_repeated(command: Any, words: Sequence[str]) -> list[str]:
    """Return the words that follow a command of Typer, with the parts of each of the `LIST_OPTIONS` joined.

    Raises:
        UserError: another option that is not repeatable is given twice, with different values.
    """
    options = [param for param in command.params if param.param_type_name == "option"]
    option_by_flag = {flag: option for option in options for flag in (*option.opts, *option.secondary_opts)}

    merged: list[str] = []
    position_by_name: dict[str, int] = {}
    remaining = iter(words)
    for word in remaining:
        flag, has_value, _ = word.partition("=")
        option = option_by_flag.get(flag)
        if option is None:
            merged += [word, *remaining] if word == "--" else [word]
            continue

        if not (has_value or option.is_flag) and (value := next(remaining, None)) is not None:
            word = f"{flag}={value}"

        position = len(merged) if option.multiple else position_by_name.setdefault(option.name, len(merged))
        if position == len(merged):
            merged.append(word)
        else:
            merged[position] = _combined(merged[position], word)
    return merged


def _combined(first: str, second: str) -> str:
    """Return one word such as `--against=lru,heat` for two uses of an option."""
    flag, _, value = second.partition("=")
    if first == second:
        return first
    if flag in LIST_OPTIONS and value:
        return f"{first},{value}"

    uses = " and ".join(one_line(word.replace("=", " ", 1), 100) for word in (first, second))
    raise UserError(f"{flag} is given twice, as {uses}. It takes one value, so leave one of them out.")

"""Commands for users to paste into a shell, whether that is sh, cmd.exe or PowerShell."""

import re
import shlex
import sys
from pathlib import PurePath

_NEEDS_NO_QUOTES = re.compile(r"[\w./:=+-]+(,[\w./:=+-]+)*")
_SPECIAL_IN_SH_QUOTES = re.compile(r'["$`!\\]')
_SPECIAL_IN_POWERSHELL_QUOTES = re.compile(r"[$`“”„]")


def command_line(*arguments: str | PurePath) -> str:
    """Return a command, or a part of one, in a form that all three shells read as these arguments.

    Paths get forward slashes, and quotes are double, because cmd.exe knows no others. For a few characters, such as
    `$`, the shells have no common form. These are quoted for PowerShell on Windows, and for sh elsewhere.

    Example:
        >>> command_line("allocenv", "evaluate", PurePath("my runs", "vm"))
        'allocenv evaluate "my runs/vm"'
    """
    words = [_path_text(argument) if isinstance(argument, PurePath) else argument for argument in arguments]
    quote = _quote_on_windows if sys.platform == "win32" else _quote_on_posix
    return " ".join(word if _NEEDS_NO_QUOTES.fullmatch(word) else quote(word) for word in words)


def _path_text(path: PurePath) -> str:
    text = path.as_posix()
    return f"./{text}" if text.startswith("-") else text  # a leading dash would be read as an option


def _quote_on_posix(word: str) -> str:
    return shlex.quote(word) if _SPECIAL_IN_SH_QUOTES.search(word) else f'"{word}"'


def _quote_on_windows(word: str) -> str:
    if _SPECIAL_IN_POWERSHELL_QUOTES.search(word):
        escaped = re.sub(r"['‘’‚‛]", r"\g<0>\g<0>", word)  # PowerShell takes typographic quotes for plain ones
        return f"'{escaped}'"

    # A program on Windows halves the backslashes before a quote, and reads two quotes as one.
    escaped = re.sub(r'\\+(?="|\Z)', r"\g<0>\g<0>", word).replace('"', '""')
    return f'"{escaped}"'

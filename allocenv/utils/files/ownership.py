"""Telling our files from other people's. allocenv deletes and overwrites only what it has made.

So nothing removes a whole tree: files are removed by the names that we give them, and a folder once it is empty.
"""

import os
import re
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import NamedTuple

from allocenv.utils.errors import UserError
from allocenv.utils.files.io import PARTIAL_NAME, rename


class OutputFiles(NamedTuple):
    """The files that a command writes into its output folder, where they replace those of its last call.

    Args:
        main: the name of the file that is always written, and before the others.
        signature: a text by which this command's version of that file is recognised.
        others: the names of the other files.
    """

    main: str
    signature: str
    others: tuple[str, ...] = ()

    def are_in(self, folder: Path) -> bool:
        """Return whether the folder holds the output of an earlier call."""
        file = folder / self.main
        return os.path.isfile(file) and self.signature.encode() in file.read_bytes()

    def validate_folder(self, folder: Path, option: str = "--out") -> None:
        """Raise UserError if the folder is a file, or if other files would be overwritten. Call it before the work."""
        for path in (folder, *folder.parents):
            if os.path.exists(path) and not path.is_dir():
                raise UserError(f"{option}: expected a folder, got {path}, which is a file.")

        if self.are_in(folder):
            return

        for name in (self.main, *self.others):
            if os.path.isfile(folder / name):
                raise UserError(
                    f"{folder / name} would be overwritten, and is not recognised as an earlier output of this "
                    f"command. Move it, or choose another folder with {option}."
                )


def own_entries(folder: Path, own_name: re.Pattern[str]) -> list[Path]:
    """Return the entries of a folder that have such a name, and what killed writers have left in it."""
    entries = sorted(folder.glob("*"))
    return [entry for entry in entries if own_name.fullmatch(entry.name) or PARTIAL_NAME.fullmatch(entry.name)]


def remove_if_empty(folder: Path) -> None:
    """Remove a folder, unless it holds anything, is missing or is a link."""
    if not folder.is_symlink():
        with suppress(OSError):
            folder.rmdir()


def set_aside(path: Path) -> None:
    """Free a name without losing anything: remove an empty folder, and rename anything else to `NAME.kept-N`."""
    remove_if_empty(path)
    if os.path.lexists(path):
        new_paths = (path.with_name(f"{path.name.lstrip('.')}.kept-{number}") for number in count(1))
        rename(path, next(new_path for new_path in new_paths if not os.path.lexists(new_path)))

"""Telling our files from other people's. allocenv deletes and overwrites only what it has made.

So nothing removes a whole tree: files are removed by the names that we give them, and a folder once it is empty.
"""

import filecmp
import os
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path
from typing import NamedTuple

from allocenv.utils.errors import UserError
from allocenv.utils.files.io import PARTIAL_NAME, rename, write_together, writing
from allocenv.utils.hashing import checksum

type InputPath = str | os.PathLike[str] | None  # None for an option that is not given

# Any other file simply ends with the seal. Readers of a GIF stop before it, at the trailer.
_COMMENT_FORMS = {".tex": "% {}\n", ".md": "\n<!-- {} -->\n", ".html": "<!-- {} -->\n"}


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

    def validate_folder(self, folder: Path, option: str = "--out", inputs: Iterable[InputPath] = ()) -> None:
        """Raise UserError if the folder is a file, or if other files would be overwritten. Call it before the work.

        The command's `inputs` are never overwritten, even if they are its earlier output.
        """
        for path in (folder, *folder.parents):
            if os.path.exists(path) and not path.is_dir():
                raise UserError(f"{option}: expected a folder, got {path}, which is a file.")

        validate_not_input([folder / name for name in (self.main, *self.others)], inputs, option)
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


def set_aside(path: Path) -> Path | None:
    """Free a name without losing anything: remove an empty folder, and rename anything else to `NAME.kept-N`.

    Returns:
        The new path, if there was anything to keep.
    """
    remove_if_empty(path)
    if not os.path.lexists(path):
        return None

    new_paths = (path.with_name(f"{path.name.lstrip('.')}.kept-{number}") for number in count(1))
    kept_path = next(new_path for new_path in new_paths if not os.path.lexists(new_path))
    rename(path, kept_path)
    return kept_path


@contextmanager
def keeping_earlier(file: Path, report: Callable[[str], None]) -> Iterator[None]:
    """Let the block write a file that users may edit. An earlier one with other content is set aside, and reported.

    If the block fails before it has written the file, the earlier one keeps its name.
    """
    with writing(file):
        kept_file = set_aside(file) if os.path.isfile(file) else None

    try:
        yield
    finally:
        if kept_file is not None:
            with writing(file):
                if not os.path.lexists(file):
                    rename(kept_file, file)
                elif filecmp.cmp(kept_file, file, shallow=False):
                    kept_file.unlink()
                else:
                    report(f"The earlier {file} had other content, and is kept as {kept_file}.")


def write_sealed(contents: Mapping[Path, str | bytes], report: Callable[[str], None]) -> None:
    """Write files under names that the user has chosen. Each gets a checksum of itself, as a comment at its end.

    So the next call knows which files are ours and unedited, and replaces them. Any other is set aside, and reported.
    """
    for file in filter(os.path.isfile, contents):
        with writing(file):
            earlier = file.read_bytes()
            if earlier != _sealed(file, earlier[: -len(_sealed(file, b""))]):
                report(f"The earlier {file} may hold work of yours, and is kept as {set_aside(file)}.")

    write_together({file: _sealed(file, content) for file, content in contents.items()})


def _sealed(file: Path, content: str | bytes) -> bytes:
    data = content.encode("utf-8", "backslashreplace") if isinstance(content, str) else content
    return data + _COMMENT_FORMS.get(file.suffix.lower(), "{}").format(f"allocenv {checksum(data)}").encode()


def validate_not_input(outputs: Iterable[Path], inputs: Iterable[InputPath], option: str) -> None:
    """Raise UserError if a file to write is one of the inputs, under any of its names."""
    existing_inputs = [path for path in inputs if path is not None and os.path.exists(path)]
    for output in filter(os.path.exists, outputs):
        if any(map(output.samefile, existing_inputs)):
            raise UserError(f"{output} is an input of this command, and would be overwritten. Choose another {option}.")

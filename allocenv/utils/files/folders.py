"""A user's folder of data, for all problems. It is flat, and holds no instance twice."""

import os
import re
from collections.abc import Callable, Container, Hashable, Iterable, Iterator, Sequence
from pathlib import Path

from allocenv.utils.errors import InputError
from allocenv.utils.files.io import unreadable, visible_entries

#: Files that accompany data: hidden ones, such as those that macOS and Windows add, documentation and checksums.
COMPANION_NAME = re.compile(
    r"\..*|thumbs\.db|desktop\.ini|notes?\.txt|.*\.(md|pdf|md5|sha\d+)"
    r"|(readme|licen[cs]e|copying|disclaimer|notice|(md5|sha\d+)(sums?)?)(\..*)?",
    re.IGNORECASE,
)

# A command that is started inside a folder of data writes its runs, plans and reports into subfolders of it.
# They are recognised by these files, and by a text in each.
_OUTPUT_SIGNATURES = {
    "~baselines*/*": b"",
    "train.lock": b"",
    "run.json": b'"sessions"',
    **dict.fromkeys(["results.json", "plan.json", "allocation.json", "report.html"], b"allocenv"),
}


def list_data(
    names: Iterable[str],
    built_in_names: Container[str] = (),
    patterns: str | Sequence[str] = "*",
    is_instance: Callable[[Path], bool] | None = None,
) -> list[str]:
    """Return the entries of a source, with each folder replaced by its data files in the order of their names.

    Args:
        names: the paths of files and folders. A missing one is left for its reader to report.
        built_in_names: the names that are no paths.
        patterns: selects the files of a folder; or several, of which one must match.
        is_instance: returns whether a folder is a single instance, for formats that consist of several files.

    Raises:
        InputError: a folder has no data, or has some in a subfolder.
    """
    patterns = [patterns] if isinstance(patterns, str) else patterns

    entries = []
    for name in names:
        if name in built_in_names or not os.path.isdir(name) or (is_instance and is_instance(Path(name))):
            entries.append(name)
        elif files := [str(file) for file in _data_in(Path(name), patterns, is_instance)]:
            entries += files
        else:
            kind = "data files" if "*" in patterns else f"files named {' or '.join(patterns)}"
            raise InputError.saying(name, f"this folder has no {kind}")
    return entries


def validate_distinct(paths: Iterable[str | Path], contents: Iterable[Hashable]) -> None:
    """Raise InputError if two paths have the same content as it was read, such as a file and its compressed copy."""
    first_paths: dict[Hashable, str | Path] = {}
    for path, content in zip(paths, contents, strict=True):
        if content in first_paths:
            statement = f"its data is also in {first_paths[content]}, and would count twice. Remove one of them"
            raise InputError.saying(str(path), statement)
        first_paths[content] = path


def _data_in(folder: Path, patterns: Sequence[str], is_instance: Callable[[Path], bool] | None) -> Iterator[Path]:
    for entry in _entries(folder):
        if not entry.is_dir():
            if _is_data(entry, patterns):
                yield entry
        elif is_instance and is_instance(entry):
            yield entry
        elif _holds_data(entry, patterns):
            fault = "is in no known format" if is_instance else "would not be read"
            statement = f"the subfolder {entry.name} {fault}. Move its data up into this folder, or move it elsewhere"
            raise InputError.saying(str(folder), statement)


def _entries(folder: Path) -> list[Path]:
    """Return the visible entries, without any pipes and devices, since reading one might never end."""
    try:
        return [entry for entry in visible_entries(folder) if entry.is_file() or entry.is_dir() or not entry.exists()]
    except OSError as error:
        raise unreadable(str(folder), error) from None


def _is_data(file: Path, patterns: Sequence[str]) -> bool:
    return not COMPANION_NAME.fullmatch(file.name) and any(map(file.match, patterns))


def _holds_data(subfolder: Path, patterns: Sequence[str]) -> bool:
    """Return whether there is data anywhere in a subfolder. What allocenv has written is none."""
    files = [
        path
        for path in subfolder.rglob("*")
        if path.is_file() and not any(part.startswith(".") for part in path.relative_to(subfolder).parts)
    ]
    return not any(map(_is_our_output, files)) and any(_is_data(file, patterns) for file in files)


def _is_our_output(file: Path) -> bool:
    signatures = [signature for pattern, signature in _OUTPUT_SIGNATURES.items() if file.match(pattern)]
    return any(not signature or signature in file.read_bytes() for signature in signatures)  # a lock may be unreadable

"""The names under which a user's files appear in tables and in the names of runs."""

import os
import re
from collections.abc import Sequence
from pathlib import Path

from allocenv.utils.display.spelling import shortest_names
from allocenv.utils.files.compressed import COMPRESSION_SUFFIXES

_DATA_SUFFIXES = (".bin", ".csv", ".json", ".jsonl", ".log", ".parquet", ".spc", ".tsv", ".txt", ".u32le", ".vscsi")
_ARCHIVE_SUFFIXES = (".tar", ".tgz", ".zip", *COMPRESSION_SUFFIXES)
_FILE_TYPE = re.compile(
    rf"(?<=.)(\.blktrace\.[0-9]+|{'|'.join(map(re.escape, (*_DATA_SUFFIXES, *_ARCHIVE_SUFFIXES)))})+$", re.IGNORECASE
)


def data_name(path: str | os.PathLike[str]) -> str:
    """Return the name of a file without the suffixes that give its type. Other dots stay, as in `model2.5-7b`."""
    return _FILE_TYPE.sub("", os.path.basename(os.path.abspath(path)))


def distinct_names(names: Sequence[str], paths: Sequence[str | os.PathLike[str]]) -> list[str]:
    """Return the names of the data in these files. Where two are equal, the file name or the path replaces them."""
    return shortest_names(
        [(name, Path(path).name, Path(path).as_posix()) for name, path in zip(names, paths, strict=True)]
    )

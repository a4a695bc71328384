"""Provenance of a result: the command, code, package versions and machine that produced it."""

import os
import platform
import re
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from datetime import UTC, datetime
from functools import cache
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path
from typing import Any

from allocenv.utils.code.source_files import (
    LIBRARY,
    SourceFile,
    files_fingerprint,
    imported_files,
    library_folders,
    top_level,
)
from allocenv.utils.display.shell import command_line
from allocenv.utils.hashing import checksum, fingerprint

_REPORTED_PACKAGES = ("numpy", "numba", "gymnasium", "torch", "stable-baselines3", "sb3-contrib")
# The versions of these packages may change results.
_NUMERICAL_PACKAGES = ("numpy", "numba", "scipy", "torch", "stable-baselines3", "sb3-contrib", "ortools")
_IMPORT_TIME = time.time()


def provenance() -> dict[str, Any]:
    """Return what is needed to reproduce this run."""
    return {
        "time": datetime.now(UTC).isoformat(timespec="seconds"),
        "command": _command(),
        "commit": _commit(),
        "python": platform.python_version(),
        "machine": machine(),
        "versions": {LIBRARY: library_version(), **{name: _version(name) for name in _REPORTED_PACKAGES}},
    }


@cache
def library_version() -> str:
    """Return the version of allocenv. A clone has that of its files, since `git pull` does not update pip's record."""
    project_file = Path(__file__).parents[3] / "pyproject.toml"
    project = project_file.read_text(encoding="utf-8") if project_file.is_file() else ""
    match = re.search(rf'^name = "{LIBRARY}"\nversion = "(.+)"', project, re.MULTILINE)
    return match[1] if match else _version(LIBRARY) or "unknown"


def machine() -> str:
    """Return the CPU count and model, to print alongside measurements."""
    return f"{os.cpu_count()} x {_processor()}"


def _processor() -> str:
    if platform.system() == "Linux":  # where `platform.processor` names only the architecture
        with suppress(OSError):
            for line in Path("/proc/cpuinfo").read_text().splitlines():
                if line.startswith("model name"):
                    return line.split(":")[1].strip()
    return platform.processor() or "unknown processor"


@cache
def code_fingerprint() -> str:
    """Return a hash of all our code that a command can reach, of our weights, and of the numerical packages."""
    modules = _library_files()
    weights = {}
    for package, folder in library_folders().items():
        for file in folder.rglob("*.safetensors"):
            card = file.with_suffix(".json")
            name = ".".join([package, *file.relative_to(folder).parts])
            weights[name] = [checksum(file), checksum(card) if card.exists() else None]

    versions = [platform.python_version(), *(_version(name) for name in _NUMERICAL_PACKAGES)]
    return fingerprint((files_fingerprint(modules), weights, versions))


def is_edited_since_import() -> bool:
    """Return whether one of our files has been saved while this process ran, which may thus hold older code."""
    try:
        return any(_IMPORT_TIME < file.path.stat().st_mtime <= time.time() for file in _library_files().values())
    except FileNotFoundError:
        return True


@cache
def _library_files() -> dict[str, SourceFile]:
    files = imported_files(["allocenv.api", "allocenv.cli.app"], [LIBRARY], with_entry_points=True)
    return {name: file for name, file in files.items() if top_level(name) == LIBRARY}


def is_command_line() -> bool:
    """Return whether this process is the command `allocenv`, as opposed to a user's script or notebook."""
    program = Path(sys.argv[0])
    return program.stem == "allocenv" or program.parts[-2:] == ("allocenv", "__main__.py")


def _command() -> str:
    """Return the command line that started this process."""
    launcher = ["allocenv"] if is_command_line() else ["python", Path(sys.argv[0]).name]
    return command_line(*launcher, *map(without_temporary_folders, sys.argv[1:]))


def without_temporary_folders(text: str) -> str:
    """Replace the folder of each temporary path by `TEMP`. Results are passed on, and outlive such a folder."""
    start = rf"(?<![\w./\\]){re.escape(tempfile.gettempdir())}[/\\]"
    return re.sub(start + r"""([^=,'"\s]*[/\\](?=[^=,'"\s]))?""", "TEMP/", text)  # also in --out=PATH and in lists


def _version(package: str) -> str | None:
    try:
        return version(package)
    except PackageNotFoundError:
        return None


def _commit() -> str | None:
    """Return the current commit, with `+` appended if there are uncommitted changes; None outside a repository."""
    try:
        _git("ls-files", "--error-unmatch", Path(__file__).name)  # an installed copy may sit inside another repository
        commit = _git("rev-parse", "HEAD")
        changes = _git("status", "--porcelain", "--untracked-files=no")
    except OSError, subprocess.CalledProcessError:
        return None
    return f"{commit}+" if changes else commit


def _git(*arguments: str) -> str:
    folder = Path(__file__).resolve().parent
    process = subprocess.run(["git", "-C", str(folder), *arguments], capture_output=True, check=True)
    return process.stdout.decode(errors="replace").strip()

"""Provenance of a result: the command, code, package versions and machine that produced it."""

import os
import platform
import re
import subprocess
import sys
import tempfile
from contextlib import suppress
from datetime import datetime, timezone
from functools import cache
from hashlib import blake2b
from importlib.metadata import PackageNotFoundError, version
from importlib.resources import files
from pathlib import Path
from typing import Any

from allocenv.utils.shell import command_line

_REPORTED_PACKAGES = ("allocenv", "numpy", "numba", "gymnasium", "torch", "stable-baselines3", "sb3-contrib")
_NUMERICAL_PACKAGES = ("numpy", "numba", "scipy", "torch", "ortools")  # their version may change results
_SOURCE_SUFFIXES = (".py", ".safetensors", ".json")


def provenance() -> dict[str, Any]:
    """Return what is needed to reproduce this run."""
    return {
        "time": datetime.now(timezone.utc).isoformat(timespec="seconds"),
        "command": _command(),
        "commit": _commit(),
        "python": platform.python_version(),
        "machine": machine(),
        "versions": {name: _version(name) for name in _REPORTED_PACKAGES},
    }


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
    """Return a 32-digit hex hash of our sources, pretrained weights and numerical package versions."""
    digest = blake2b(digest_size=16)
    for name, path in sorted(_source_files().items()):
        digest.update(f"{name}:{path.stat().st_size};".encode())
        digest.update(path.read_bytes())

    versions = [platform.python_version(), *(_version(name) for name in _NUMERICAL_PACKAGES)]
    digest.update(repr(versions).encode())
    return digest.hexdigest()


def _source_files() -> dict[str, Path]:
    """Return our files by their path in the installed package."""
    sources = {}
    for package in ("allocenv", "allocenv.agents"):  # these are two folders in a checkout
        folder = Path(str(files(package)))
        for path in folder.rglob("*"):
            if path.suffix in _SOURCE_SUFFIXES:
                sources[f"{package.replace('.', '/')}/{path.relative_to(folder).as_posix()}"] = path
    return sources


def _command() -> str:
    """Return the command line that started this process, whether `allocenv` or a user's script."""
    program = Path(sys.argv[0])
    is_allocenv = program.stem == "allocenv" or program.parts[-2:] == ("allocenv", "__main__.py")
    launcher = ["allocenv"] if is_allocenv else ["python", program.name]
    return command_line(*launcher, *map(_without_temporary_folders, sys.argv[1:]))


def _without_temporary_folders(argument: str) -> str:
    """Replace the folder of each temporary path by `TEMP`. Results are passed on, and outlive such a folder."""
    parts = re.split("([=,])", argument)  # as in --out=PATH and source=PATH,PATH
    temporary = Path(tempfile.gettempdir())
    return "".join(f"TEMP/{Path(part).name}" if temporary in Path(part).parents else part for part in parts)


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
    except (OSError, subprocess.CalledProcessError):
        return None
    return f"{commit}+" if changes else commit


def _git(*arguments: str) -> str:
    folder = Path(__file__).resolve().parent
    process = subprocess.run(["git", "-C", str(folder), *arguments], capture_output=True, check=True)
    return process.stdout.decode(errors="replace").strip()

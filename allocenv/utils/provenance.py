"""TODO."""

import os
import platform
import shlex
import subprocess
import sys
from datetime import datetime, timezone
from functools import cache
from hashlib import blake2b
from importlib.metadata import PackageNotFoundError, version
from importlib.resources import files
from pathlib import Path
from typing import Any

_DECIDING = ("numpy", "numba", "scipy", "torch", "ortools")  # packages whose version may change results
_SUFFIXES = (".py", ".safetensors", ".json")
_PACKAGES = ("allocenv", "numpy", "numba", "gymnasium", "torch", "stable-baselines3", "sb3-contrib")


def provenance() -> dict[str, Any]:
    """Return everything needed to reproduce a run."""
    return {
        "time": datetime.now(timezone.utc).isoformat(timespec="seconds"),
        "command": _command(),
        "commit": _commit(),
        "python": platform.python_version(),
        "machine": machine(),
        "versions": {name: _version(name) for name in _PACKAGES},
    }


def _command() -> str:
    """Return the command that started this process: ours, or a user's script."""
    program = Path(sys.argv[0])
    is_ours = program.stem == "allocenv" or program.parts[-2:] == ("allocenv", "__main__.py")
    return shlex.join([*(["allocenv"] if is_ours else ["python", program.name]), *sys.argv[1:]])


@cache
def code_fingerprint() -> str:
    """Return the hash, 32 hexadecimal digits, of our sources and weights and of the versions of key dependencies."""
    digest, sources = blake2b(digest_size=16), dict[str, Path]()
    for package in ("allocenv", "allocenv.agents"):  # two folders in a checkout
        folder = Path(str(files(package)))
        paths = (path for path in folder.rglob("*") if path.suffix in _SUFFIXES)
        sources |= {f"{package.replace('.', '/')}/{path.relative_to(folder).as_posix()}": path for path in paths}
    for name, path in sorted(sources.items()):
        digest.update(f"{name}:{path.stat().st_size};".encode())
        digest.update(path.read_bytes())
    digest.update(repr([platform.python_version(), *(_version(name) for name in _DECIDING)]).encode())
    return digest.hexdigest()


def machine() -> str:
    """Return a description of the machine, to print with measurements."""
    model = "unknown processor"
    try:
        with open("/proc/cpuinfo") as info:
            model = next((line.split(":")[1].strip() for line in info if line.startswith("model name")), model)
    except OSError:
        pass
    return f"{os.cpu_count()} x {model}"


def _version(package: str) -> str | None:
    try:
        return version(package)
    except PackageNotFoundError:
        return None


def _commit() -> str | None:
    """Return the commit of the source, with `+` appended if files differ from it; None outside a repository."""
    file = Path(__file__).resolve()
    here = file.parent
    try:
        _git(here, "ls-files", "--error-unmatch", file.name)  # an installed copy may lie in another repository
        commit = _git(here, "rev-parse", "HEAD")
        return commit + ("+" if _git(here, "status", "--porcelain", "--untracked-files=no") else "")
    except (OSError, subprocess.CalledProcessError):
        return None


def _git(folder: Path, *arguments: str) -> str:
    done = subprocess.run(["git", "-C", str(folder), *arguments], capture_output=True, text=True, check=True)
    return done.stdout.strip()

"""Input files with errors that name the place, atomic writes, the folder of real data, and the provenance of results.

Real data is read from `$ALLOCENV_DATA`, `../shared/data` beside the repository, or the user's data folder. Provenance
is the version, commit and machine of a run, and fingerprints of code and data.
"""

import gzip
import lzma
import os
import platform
import re
import reprlib
import secrets
import shlex
import stat
import subprocess
import sys
import tempfile
import zlib
from codecs import BOM_UTF16_BE, BOM_UTF16_LE
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import fields, is_dataclass
from datetime import datetime, timezone
from difflib import get_close_matches
from functools import cache
from hashlib import blake2b
from importlib.metadata import PackageNotFoundError, version
from importlib.resources import files
from io import BytesIO
from pathlib import Path
from typing import IO, Any

import numpy as np

MAX_BYTES = 1 << 30  # of decompressed text: a few compressed kilobytes could otherwise fill the memory
_PACKED: dict[bytes, Any] = {b"\x1f\x8b": gzip.open, b"\xfd7zXZ\x00": lzma.open}  # by their first bytes
_BINARY = re.compile(rb"[\x00-\x08\x0e-\x1f]")  # no text has these


class InputError(ValueError):
    """Error in an input file: one line with the file, the field, the value found and what was expected."""

    def __init__(self, source: str, field: str, found: object, expected: str) -> None:
        where, what = f"{one_line(source)}: {one_line(field)}", f"found {_SHORT.repr(_plain(found))}"
        super().__init__(f"{where}: {what}, expected {one_line(expected)}.")
        self._told = (source, field, found, expected)

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), self._told


def _plain(found: object) -> object:
    """Return a NumPy scalar as a Python number, and bytes as text if they are."""
    if isinstance(found, bytes):
        try:
            return found.decode()
        except UnicodeDecodeError:
            return found
    return found.item() if type(found).__module__ == "numpy" and not getattr(found, "shape", ()) else found  # type: ignore[attr-defined]


def one_line(text: str, limit: int = 300) -> str:
    """Return the text with unprintable characters escaped, shortened in the middle."""
    if len(text) > limit:
        text = f"{text[: limit // 2]}...{text[-limit // 2 :]}"
    return text if text.isprintable() else "".join(c if c.isprintable() else ascii(c)[1:-1] for c in text)


def read_text(path: str | os.PathLike[str]) -> str:
    """Return the text of a file, as `read_content` and `as_text` do."""
    return as_text(os.fspath(path), read_content(path))


def read_content(path: str | os.PathLike[str]) -> bytes:
    """Return the content of a file, decompressed if its first bytes are those of gzip or xz, whatever its name.

    Raises:
        InputError: the file is missing or unreadable, cut short, or over `MAX_BYTES`.
    """
    source = os.fspath(path)
    try:
        data = unpack(Path(source).read_bytes())
    except (EOFError, gzip.BadGzipFile, zlib.error, lzma.LZMAError) as error:
        raise InputError(source, "packed data", str(error), "a whole gzip or xz file") from None
    except (OSError, ValueError) as error:
        reason = getattr(error, "strerror", None) or str(error)
        raise InputError(source, "file", reason, "a file that can be read") from None
    if len(data) > MAX_BYTES:
        raise InputError(source, "size", f"over {MAX_BYTES} bytes", f"at most {MAX_BYTES} bytes of text")
    return data


def as_text(source: str, data: bytes) -> str:
    """Return the text of content in UTF-8, in UTF-16 with its mark, or in the Windows encoding of western Europe.

    Raises:
        InputError: it is no text, or damaged.
    """
    try:
        return data.decode("utf-16" if data.startswith((BOM_UTF16_LE, BOM_UTF16_BE)) else "utf-8-sig")
    except UnicodeDecodeError as error:
        if data[: error.start].isascii() and not _BINARY.search(data):
            with suppress(UnicodeDecodeError):
                return data.decode("cp1252")
        if data.startswith(b"PK"):
            raise InputError(source, "content", "a workbook or archive", "text: save a sheet as CSV") from None
        found = data[error.start : error.start + 1]
        raise InputError(source, f"byte {error.start}", found, "UTF-8 text") from None


def unpack(data: bytes) -> bytes:
    """Decompress gzip or xz data, up to `MAX_BYTES` + 1 bytes; return other data unchanged."""
    for first, opened in _PACKED.items():
        if data.startswith(first):
            with opened(BytesIO(data)) as file:
                content: bytes = file.read(MAX_BYTES + 1)
                return content
    return data


def pack(name: str, content: bytes) -> bytes:
    """Compress the content if the file's name ends with .gz or .xz, unless it is compressed already."""
    if content.startswith(tuple(_PACKED)):
        return content
    if name.endswith(".gz"):
        return gzip.compress(content, compresslevel=6, mtime=0)
    return lzma.compress(content, preset=1) if name.endswith(".xz") else content


def write_atomically(path: str | os.PathLike[str], content: str | bytes) -> None:
    """Write a file atomically, so readers never see a partial one. Creates the folder."""
    path = Path(path)
    path.parent.mkdir(parents=True, exist_ok=True)
    data = content.encode("utf-8") if isinstance(content, str) else content
    beside = path.with_name(f".{path.name}.{os.getpid()}.{secrets.token_hex(4)}")
    try:
        with open(beside, "xb") as file:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
        os.replace(beside, path)
    except BaseException:
        beside.unlink(missing_ok=True)
        raise


def expect_folder(out: Path) -> None:
    """Raise ValueError if the folder of the option --out is a file, before a long run starts."""
    if out.exists() and not out.is_dir():
        raise ValueError(f"--out: expected a folder, got {out}, which is a file.")


def check_sum(content: str | Path) -> str:
    """Return the checksum of a text, or of a file's bytes, as 16 hexadecimal digits."""
    digest = blake2b(digest_size=8)
    if isinstance(content, str):
        digest.update(content.encode())
    else:
        with open(content, "rb") as file:
            while block := file.read(1 << 20):
                digest.update(block)
    return digest.hexdigest()


def hold_lock(path: Path, wait: bool = False) -> IO[str] | None:
    """Return the file, locked until it is closed or this process ends; None if another process holds the lock.

    `wait`: wait until the lock is free. On systems and disks without such locks nothing is locked.
    """
    file = open(path, "w")  # noqa: SIM115
    try:
        import fcntl  # not on Windows

        fcntl.flock(file, fcntl.LOCK_EX | (0 if wait else fcntl.LOCK_NB))
    except BlockingIOError:
        file.close()
        return None
    except (ImportError, OSError):
        pass
    return file


def cache_folder() -> Path:
    """Return the folder for compiled kernels.

    `$NUMBA_CACHE_DIR/allocenv`, else one in the user's cache folder. If that can be neither read nor written, as in a
    hardened container, a temporary folder that belongs to this user alone.
    """
    chosen = os.environ.get("NUMBA_CACHE_DIR")
    if chosen:
        return Path(chosen) / "allocenv"
    usual = Path(os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")) / "allocenv" / "kernels"
    there = next(folder for folder in (usual, *usual.parents) if os.path.exists(folder))
    if there == usual or (there.is_dir() and os.access(there, os.W_OK)) or not hasattr(os, "getuid"):
        return usual
    own = Path(tempfile.gettempdir()) / f"allocenv-{os.getuid()}"
    try:
        own.mkdir(mode=0o700, exist_ok=True)
        found = own.lstat()
    except OSError:
        return usual
    # Kernels are loaded by pickle, so no other user may write here.
    return own if stat.S_ISDIR(found.st_mode) and found.st_uid == os.getuid() and not found.st_mode & 0o077 else usual


def between_marks(path: str | os.PathLike[str], content: str, name: str = "table") -> str:
    """Return the text of a file with `content` between its marks `<!-- NAME:start -->` and `<!-- NAME:end -->`.

    Raises:
        InputError: the file has no such marks.
    """
    source = os.fspath(path)
    start, end = f"<!-- {name}:start -->", f"<!-- {name}:end -->"
    before, found, rest = read_text(source).partition(start)
    _, closed, after = rest.partition(end)
    if not found or not closed:
        raise InputError(source, f"{name} marks", "none", f"{start} and {end}")
    return f"{before}{start}\n{content}{end}{after}"


def _short() -> reprlib.Repr:
    short = reprlib.Repr()
    short.maxstring = short.maxlong = short.maxother = 80
    return short


_SHORT = _short()


class MissingData(FileNotFoundError):
    """Error for real data that is not on this machine: one line that names it and says how to get it."""

    def __init__(self, path: str) -> None:
        super().__init__(f"{path}: not in {data_folder()}. Run `allocenv data get {path}`, or set ALLOCENV_DATA.")
        self._path = path

    def __reduce__(self) -> tuple[type, tuple[str]]:
        return type(self), (self._path,)


def data_folder() -> Path:
    """Return the folder that real data is read from and downloaded to; it may not exist."""
    named = os.environ.get("ALLOCENV_DATA")
    if named:
        return Path(named)
    beside = Path(__file__).resolve().parents[3] / "shared" / "data"
    if beside.is_dir():
        return beside
    return Path(os.environ.get("XDG_DATA_HOME") or os.path.expanduser("~/.local/share")) / "allocenv"


def has_data(path: str) -> bool:
    """Return whether the data folder has this file or folder."""
    return (data_folder() / path).exists()


def data_file(path: str) -> Path:
    """Return the full path of a file or folder in the data folder. Raises MissingData."""
    if not has_data(path):
        raise MissingData(path)
    return data_folder() / path


def nearest(name: str, known: Iterable[str], cutoff: float = 0.4) -> str:
    """Return the closest known name, whatever its case; an empty string if none is as similar as `cutoff` (0 to 1)."""
    plain = {each.casefold(): each for each in known}
    return plain.get(next(iter(get_close_matches(name.casefold(), list(plain), n=1, cutoff=cutoff)), ""), "")


def did_you_mean(name: str, known: Iterable[str]) -> str:
    """Return a suggestion to append to a sentence; empty if no known name is close."""
    near = nearest(name, known)
    return f" (did you mean `{near}`?)" if near else ""


def choose(text: str, known: Iterable[str], option: str) -> tuple[str, ...]:
    """Return the names in a comma-separated text, each once, or all known names for `all`.

    Raises:
        ValueError: a name is unknown, or there is none; the message begins with `option`.
    """
    known = tuple(known)
    names = tuple(dict.fromkeys(name.strip() for name in text.split(",") if name.strip()))
    if names == ("all",):
        return known
    unknown = next((name for name in names if name not in known), None)
    if unknown is not None or not names:
        found = "none" if unknown is None else f"{unknown!r}{did_you_mean(unknown, known)}"
        raise ValueError(f"{option}: expected names among {', '.join(known)}, or all; got {found}.")
    return names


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


_SIZE = 8  # bytes: one chance in 10**9 that any two of 100,000 instances collide


def fingerprint(value: Any) -> str:
    """Return the content hash of a value, 16 hexadecimal digits.

    The value may hold arrays, numbers, strings, dataclasses, and tuples and mappings of them. Dataclass fields with
    `compare=False` are ignored.

    Raises:
        TypeError: the value holds anything else.
    """
    digest = blake2b(digest_size=_SIZE)
    _feed(digest, value)
    return digest.hexdigest()


def _feed(digest: Any, value: Any) -> None:
    if isinstance(value, np.ndarray):
        digest.update(f"{value.dtype.str}{value.shape}".encode())
        digest.update(np.ascontiguousarray(value).data)
    elif is_dataclass(value) and not isinstance(value, type):
        digest.update(type(value).__name__.encode())
        for each in fields(value):
            if each.compare:
                _feed(digest, getattr(value, each.name))
    elif isinstance(value, Mapping):
        for key in sorted(value):
            _feed(digest, (key, value[key]))
    elif isinstance(value, list | tuple | set | frozenset):
        digest.update(f"({len(value)}".encode())
        for each in sorted(value) if isinstance(value, set | frozenset) else value:
            _feed(digest, each)
    elif value is None or isinstance(value, bool | int | float | str | bytes | np.generic):
        digest.update(f"{type(value).__name__}:{value!r};".encode())
    else:
        raise TypeError(f"Expected arrays, numbers, texts and collections of them, got {type(value).__name__}.")

"""`allocenv data`: published data are listed, or fetched, verified, converted and written into the data folder."""

import io
import lzma
import os
import tarfile
import time
import urllib.request
import zipfile
import zlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from email.utils import parsedate_to_datetime
from hashlib import sha256
from http.client import HTTPException
from pathlib import Path
from urllib.error import HTTPError, URLError
from urllib.parse import quote, urlsplit

from rich.box import SIMPLE_HEAD
from rich.progress import BarColumn, DownloadColumn, Progress, SpinnerColumn, TaskID, TextColumn
from rich.table import Table

from allocenv.datasets import convert
from allocenv.datasets.registry import DATASETS, Dataset
from allocenv.utils.console import report_console
from allocenv.utils.io import MAX_BYTES, compress, decompress, write_atomically
from allocenv.utils.paths import data_folder, has_data

FILES, ARCHIVES = "https://raw.githubusercontent.com", "https://github.com"
FEW = 3  # more files come as one archive: the host limits how many single files anonymous clients fetch an hour
TRIES, TIMEOUT, LONGEST_WAIT = 3, 30.0, 90.0  # the last two in seconds

Report = Callable[[int, float], None]  # bytes just received, seconds of the wait that begins


class DownloadError(ValueError):
    """Failure to download one data set; others may still succeed."""


class HostError(DownloadError):
    """Host that cannot be reached or refuses further requests for now; no other data set can be had from it either."""


def chosen(names: Iterable[str]) -> dict[str, Dataset]:
    """Return the data sets with these names, problems, or paths below the data folder; without names, all.

    Those with `only_named` are included only by their own name.

    Raises:
        ValueError: a name matches no data set.
    """
    found: dict[str, Dataset] = {}
    for name in names or {each.problem for each in DATASETS.values()}:
        here = {
            key: each
            for key, each in DATASETS.items()
            if name == key
            or (name == each.problem and not each.only_named)
            or (name != each.problem and any(Path(name) in (Path(file), *Path(file).parents) for file in each.files))
        }
        if not here:
            raise ValueError(f"Expected names of data sets among {', '.join(DATASETS)}; got {name!r}.")
        found |= here
    return {key: each for key, each in DATASETS.items() if key in found}


def is_right(dataset: Dataset, folder: Path) -> bool:
    """Return whether the folder holds all files of the data set with the expected content."""
    try:
        contents = [(folder / file).read_bytes() for file in dataset.files]
        return contents_sum(dataset.files, contents) == dataset.content_sha256
    except (OSError, EOFError, zlib.error, lzma.LZMAError, zipfile.BadZipFile):
        return False


def download(dataset: Dataset, folder: Path, base: str | None = None, report: Report = lambda n, wait: None) -> None:
    """Fetch the originals, verify them, and write the files made from them.

    Args:
        dataset: what to fetch.
        folder: the data folder; created if it does not exist.
        base: address of a mirror with OWNER/NAME/COMMIT/PATH below it, also `file://`; None: GitHub.
        report: called as bytes arrive, and before each wait.

    Raises:
        DownloadError: the data set is not available or differs from what was published. The folder is unchanged.
        HostError: the host cannot be reached or refuses further requests for now.
        OSError: the files cannot be written.
    """
    originals = _fetch(dataset, base, report)
    found = joined_sum(originals.values())
    if found != dataset.sha256:
        many = f" ({len(originals)} files, joined)" if len(originals) > 1 else ""
        where = f"{base or FILES}/{dataset.repository}/{dataset.commit}/{dataset.originals[0]}{many}"
        raise DownloadError(f"{where}: expected SHA-256 {dataset.sha256}, got {found}. Nothing was written.")
    contents = getattr(convert, dataset.convert)(originals)
    if contents_sum(dataset.files, contents) != dataset.content_sha256:
        raise DownloadError("The files made of the originals are not those that benchmarks were run on.")
    for file, content in zip(dataset.files, contents, strict=True):
        write_atomically(folder / file, compress(file, content))


def joined_sum(contents: Iterable[bytes]) -> str:
    """Return the SHA-256 of the concatenated contents."""
    digest = sha256()
    for content in contents:
        digest.update(content)
    return digest.hexdigest()


def contents_sum(files: Iterable[str], contents: Iterable[bytes]) -> str:
    """Return the SHA-256 of the unpacked files: compressed bytes differ between versions of libraries."""
    return joined_sum(part for file, content in zip(files, contents, strict=True) for part in _unpacked(file, content))


def _unpacked(file: str, content: bytes) -> list[bytes]:
    if not file.endswith(".zip"):
        return [decompress(content)]
    with zipfile.ZipFile(io.BytesIO(content)) as archive:
        return [archive.read(name) for name in sorted(archive.namelist())]


def _fetch(dataset: Dataset, base: str | None, report: Report) -> dict[str, bytes]:
    found: Mapping[str, bytes] = {}
    if len(dataset.originals) > FEW:
        try:
            url = f"{base or ARCHIVES}/{dataset.repository}/archive/{dataset.commit}.tar.gz"
            found = _members(_read(url, report), set(dataset.originals))
        except HostError:
            raise
        except (DownloadError, tarfile.TarError, EOFError, OSError):
            pass  # a mirror may hold only the single files
    here = f"{base or FILES}/{dataset.repository}/{dataset.commit}"
    return {
        path: found[path] if path in found else _read(f"{here}/{quote(path)}", report) for path in dataset.originals
    }


def _members(archive: bytes, wanted: set[str]) -> dict[str, bytes]:
    """Return the wanted files of an archive; their paths leave out its top folder."""
    found = {}
    with tarfile.open(fileobj=io.BytesIO(archive), mode="r:gz") as members:
        for member in members:
            path = member.name.partition("/")[2]
            content = members.extractfile(member) if path in wanted else None
            if content is not None:
                found[path] = content.read()
    return found


def _read(url: str, report: Report) -> bytes:
    """Return the content of a URL; retry after temporary errors."""
    host = urlsplit(url).netloc or "this machine"
    for left in reversed(range(TRIES)):
        wait = 1.0
        try:
            return _read_once(url, report)
        except HTTPError as error:
            why = f"{url}: {error.code} {error.reason}"
            if error.code not in (429, 500, 502, 503, 504):
                raise DownloadError(why) from None
            wait = _retry_after(error)
            if wait > LONGEST_WAIT or (error.code == 429 and not left):
                minutes = max(1, round(wait / 60))
                raise HostError(
                    f"{host} takes no more requests for {minutes} min: run the same command again then; "
                    "it goes on where it stopped."
                ) from None
        except URLError as error:
            if url.startswith("file:"):
                raise DownloadError(f"{url}: {error.reason}") from None
            if not left:
                raise HostError(
                    f"{host} cannot be reached ({error.reason}). Name a mirror with --base, or copy the data folder "
                    "from another machine."
                ) from None
        except (OSError, HTTPException) as error:  # the connection broke or timed out
            why = f"{url}: {error or type(error).__name__}"
        if left:
            report(0, wait)
            time.sleep(wait)
    raise DownloadError(f"{why}. Run the same command again.")


def _read_once(url: str, report: Report) -> bytes:
    request = urllib.request.Request(url, headers={"User-Agent": "allocenv"})
    content = bytearray()
    # `urlopen` reads the proxy variables only once; a new opener reads them each time.
    with urllib.request.build_opener().open(request, timeout=TIMEOUT) as response:
        announced = response.headers.get("Content-Length")
        while block := response.read(1 << 16):
            content += block
            report(len(block), 0.0)
            if len(content) > MAX_BYTES:
                raise DownloadError(f"{url}: more than {MAX_BYTES} bytes")
    if announced is not None and len(content) != int(announced):
        raise ConnectionError(f"the connection broke after {len(content)} of {announced} bytes")
    return bytes(content)


def _retry_after(error: HTTPError) -> float:
    """Return the seconds to wait before the next request, from a number or a date in the response."""
    text = error.headers.get("Retry-After") or ""
    if text.isdecimal():
        return float(text)
    try:
        return max(0.0, parsedate_to_datetime(text).timestamp() - time.time())
    except (TypeError, ValueError):
        return 10.0


def print_data() -> None:
    """Print every data set, its licence, and whether it is present."""
    console = report_console(highlight=False)
    table = Table("problem", "name", "what it is", "licence", "here", box=SIMPLE_HEAD)
    for name, dataset in DATASETS.items():
        here = all(has_data(file) for file in dataset.files)
        table.add_row(dataset.problem, name, dataset.description, dataset.licence, "yes" if here else "no")
    console.print(table)
    console.print(f"Data folder: {data_folder()!s}", soft_wrap=True)
    console.print("To download what is missing: allocenv data get [NAME...]")


def get_data(names: Sequence[str], base: str | None = None) -> bool:
    """Download the data sets into the data folder and verify them; valid files are kept.

    Returns:
        whether all of them are present now.

    Raises:
        ValueError: a name is unknown, or the data folder cannot be created or written.
        HostError: the host cannot be reached or refuses further requests for now.
    """
    console, folder, failed = report_console(highlight=False), data_folder(), []
    wanted = chosen(names)
    with suppress(OSError):
        folder.mkdir(parents=True, exist_ok=True)
    if not (folder.is_dir() and os.access(folder, os.W_OK)):
        raise ValueError(f"{folder}: expected a data folder that can be written. Set ALLOCENV_DATA to another.")
    console.print(f"Data folder: {folder!s}", soft_wrap=True)
    for name, dataset in wanted.items():
        if dataset.only_named:
            console.print(f"Note on {name}: {dataset.only_named}.")
    columns = (SpinnerColumn(), TextColumn("{task.description}", markup=False), BarColumn(), DownloadColumn())
    with Progress(*columns, console=console, transient=True, disable=not console.is_terminal) as progress:
        for name, dataset in wanted.items():
            if is_right(dataset, folder):
                console.print(f"{name}: already here.")
                continue
            task = progress.add_task(name, total=None)

            def report(n: int, wait: float, task: TaskID = task, name: str = name) -> None:
                progress.update(task, advance=n, description=f"{name}, waiting {wait:.0f} s" if wait else name)

            try:
                download(dataset, folder, base, report)
            except HostError:
                raise  # the other data sets would fail too
            except (DownloadError, ImportError, OSError) as error:
                more = f". Install it first: pip install {error.name}" if isinstance(error, ImportError) else ""
                console.print(f"{name}: {error!s}{more}", soft_wrap=True)
                failed.append(name)
            else:
                console.print(f"{name}: {dataset.description}.")
                console.print(f"  Licence: {dataset.licence}. Cite: {dataset.cite}.", soft_wrap=True)
            finally:
                progress.remove_task(task)
    if failed:
        console.print(f"Not downloaded: {', '.join(failed)}. Again: allocenv data get {' '.join(failed)}")
    return not failed

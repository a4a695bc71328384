"""Downloading one data set: its originals are fetched, verified, converted and written into the data folder."""

import io
import lzma
import tarfile
import zlib
from collections.abc import Collection, Iterable
from hashlib import sha256
from pathlib import Path
from urllib.parse import quote

from allocenv.datasets.fetch import DownloadError, HostError, ProgressCallback, fetch_url
from allocenv.datasets.registry import Dataset
from allocenv.utils.io import compress, decompress, write_atomically

FILE_HOST = "https://raw.githubusercontent.com"
ARCHIVE_HOST = "https://github.com"

# More originals than this come as one archive, because GitHub limits how many files an anonymous client gets per hour.
MAX_SINGLE_FILES = 3


def is_downloaded(dataset: Dataset, folder: Path) -> bool:
    """Return whether the folder holds all files of the data set with the expected content."""
    try:
        contents = [(folder / file).read_bytes() for file in dataset.files]
        return content_checksum(contents) == dataset.content_sha256
    except (OSError, EOFError, zlib.error, lzma.LZMAError):
        return False


def download(
    dataset: Dataset,
    folder: Path,
    mirror: str | None = None,
    on_progress: ProgressCallback = lambda n_bytes, wait_seconds: None,
) -> None:
    """Fetch the originals of a data set, verify them, and write the files that are made from them.

    Args:
        dataset: what to fetch.
        folder: the data folder, which is created if necessary.
        mirror: a URL with OWNER/NAME/COMMIT/PATH below it, to use instead of GitHub. It may be a `file://` URL.
        on_progress: called as bytes arrive, and before each wait.

    Raises:
        DownloadError: the data set is not available, or differs from what was published. The folder is unchanged.
        HostError: the host cannot be reached, or refuses further requests for now.
        OSError: the files cannot be written.
    """
    originals = _fetch_originals(dataset, mirror, on_progress)

    checksum = joined_checksum(originals.values())
    if checksum != dataset.sha256:
        location = _file_url(dataset, dataset.originals[0], mirror)
        if len(originals) > 1:
            location += f" ({len(originals)} files, joined)"
        raise DownloadError(f"{location}: expected SHA-256 {dataset.sha256}, got {checksum}. Nothing was written.")

    contents = dataset.convert(originals)
    if content_checksum(contents) != dataset.content_sha256:
        raise DownloadError("The converted files differ from those that the benchmarks were run on.")

    for file, content in zip(dataset.files, contents, strict=True):
        write_atomically(folder / file, compress(file, content))


def joined_checksum(contents: Iterable[bytes]) -> str:
    """Return the SHA-256 of the concatenated contents."""
    digest = sha256()
    for content in contents:
        digest.update(content)
    return digest.hexdigest()


def content_checksum(contents: Iterable[bytes]) -> str:
    """Return `joined_checksum` after decompressing, because compressed bytes differ between versions of libraries."""
    return joined_checksum(decompress(content) for content in contents)


def _file_url(dataset: Dataset, path: str, mirror: str | None) -> str:
    return f"{mirror or FILE_HOST}/{dataset.repository}/{dataset.commit}/{quote(path)}"


def _fetch_originals(dataset: Dataset, mirror: str | None, on_progress: ProgressCallback) -> dict[str, bytes]:
    """Return the content of each original by its path, in the data set's order."""
    archived = {}
    if len(dataset.originals) > MAX_SINGLE_FILES:
        archived = _fetch_from_archive(dataset, mirror, on_progress)

    originals = {}
    for path in dataset.originals:
        if path in archived:
            originals[path] = archived[path]
        else:
            originals[path] = fetch_url(_file_url(dataset, path, mirror), on_progress)
    return originals


def _fetch_from_archive(dataset: Dataset, mirror: str | None, on_progress: ProgressCallback) -> dict[str, bytes]:
    """Return the originals that the repository's archive holds; none if it is missing or damaged."""
    url = f"{mirror or ARCHIVE_HOST}/{dataset.repository}/archive/{dataset.commit}.tar.gz"
    try:
        return _extract(fetch_url(url, on_progress), dataset.originals)
    except HostError:
        raise
    except (DownloadError, tarfile.TarError, EOFError, OSError):
        return {}  # a mirror may hold only the single files


def _extract(archive: bytes, paths: Collection[str]) -> dict[str, bytes]:
    """Return the files of an archive that have these paths below its top folder."""
    contents = {}
    with tarfile.open(fileobj=io.BytesIO(archive), mode="r:gz") as tar:
        for member in tar:
            _, _, path = member.name.partition("/")
            file = tar.extractfile(member) if path in paths else None
            if file is not None:
                contents[path] = file.read()
    return contents

"""Download one data set: fetch and verify the original files, convert them, and write them to the data folder."""

import io
import lzma
import tarfile
import zlib
from collections.abc import Collection, Iterable
from hashlib import sha256
from pathlib import Path
from urllib.parse import quote

from allocenv.datasets.fetch import DownloadError, HostError, ProgressCallback, fetch_url
from allocenv.datasets.registry import Dataset, Repository
from allocenv.utils.files.compressed import compress, decompress
from allocenv.utils.files.io import write_atomically

FILE_HOST = "https://raw.githubusercontent.com"
ARCHIVE_HOST = "https://github.com"

# Data sets with more files than this are fetched as one archive, because GitHub rate-limits anonymous clients.
MAX_INDIVIDUAL_DOWNLOADS = 3


def is_downloaded(dataset: Dataset, folder: Path) -> bool:
    """Return whether the folder holds all files of the data set with the expected content."""
    try:
        contents = [(folder / file).read_bytes() for file in dataset.files]
        return content_checksum(contents) == dataset.content_sha256
    except OSError, EOFError, zlib.error, lzma.LZMAError:
        return False


def download(
    dataset: Dataset,
    folder: Path,
    mirror: str | None = None,
    on_progress: ProgressCallback = lambda n_bytes, wait_seconds: None,
) -> None:
    """Fetch and verify a data set's original files, then convert them and write the results.

    Args:
        dataset: the data set to download.
        folder: the data folder, which is created if necessary.
        mirror: a base URL to use instead of GitHub, laid out as OWNER/NAME/COMMIT/PATH. `file://` URLs work too.
        on_progress: a callback invoked as bytes arrive, and before each wait.

    Raises:
        DownloadError: the data set is not available, or differs from what was published. The folder is unchanged.
        HostError: the host cannot be reached, or is rate-limiting requests.
        OSError: the files cannot be written.
    """
    originals: dict[str, bytes] = {}
    for source in dataset.sources:
        originals |= _fetch_originals(source, mirror, on_progress)

    checksum = joined_checksum(originals.values())
    if checksum != dataset.sha256:
        location = _file_url(dataset.sources[0], dataset.originals[0], mirror)
        if len(originals) > 1:
            location += f" ({len(originals)} files, joined)"
        raise DownloadError(f"{location}: expected SHA-256 {dataset.sha256}, got {checksum}. Nothing was written.")

    contents = dataset.convert(originals)
    if content_checksum(contents) != dataset.content_sha256:
        raise DownloadError("The converted files differ from the files used for the benchmarks.")

    for file, content in zip(dataset.files, contents, strict=True):
        write_atomically(folder / file, compress(file, content))


def joined_checksum(contents: Iterable[bytes]) -> str:
    """Return the SHA-256 of the concatenated contents."""
    digest = sha256()
    for content in contents:
        digest.update(content)
    return digest.hexdigest()


def content_checksum(contents: Iterable[bytes]) -> str:
    """Return `joined_checksum` after decompressing, because compressed bytes differ between library versions."""
    return joined_checksum(decompress(content) for content in contents)


def _file_url(source: Repository, path: str, mirror: str | None) -> str:
    return f"{mirror or FILE_HOST}/{source.repository}/{source.commit}/{quote(path)}"


def _fetch_originals(source: Repository, mirror: str | None, on_progress: ProgressCallback) -> dict[str, bytes]:
    """Return the content of each original by its path, in the source's order."""
    archive_files = {}
    if len(source.originals) > MAX_INDIVIDUAL_DOWNLOADS:
        archive_files = _fetch_from_archive(source, mirror, on_progress)

    originals = {}
    for path in source.originals:
        if path in archive_files:
            originals[path] = archive_files[path]
        else:
            originals[path] = fetch_url(_file_url(source, path, mirror), on_progress)
    return originals


def _fetch_from_archive(source: Repository, mirror: str | None, on_progress: ProgressCallback) -> dict[str, bytes]:
    """Return the originals found in the repository archive, or nothing if it is missing or corrupt."""
    url = f"{mirror or ARCHIVE_HOST}/{source.repository}/archive/{source.commit}.tar.gz"
    try:
        return _extract(fetch_url(url, on_progress), source.originals)
    except HostError:
        raise
    except DownloadError, tarfile.TarError, EOFError, OSError:
        return {}  # a mirror may hold only the individual files


def _extract(archive: bytes, paths: Collection[str]) -> dict[str, bytes]:
    """Extract the given paths, which are relative to the archive's top-level folder."""
    contents = {}
    with tarfile.open(fileobj=io.BytesIO(archive), mode="r:gz") as tar:
        for member in tar:
            _, _, path = member.name.partition("/")
            file = tar.extractfile(member) if path in paths else None
            if file is not None:
                contents[path] = file.read()
    return contents

"""Downloads from a local server. Only intact files are written, and a failure leaves the folder unchanged."""

import gzip
import io
import tarfile
import threading
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import NamedTuple

import pytest

from allocenv.datasets import commands, fetch
from allocenv.datasets.commands import select_datasets
from allocenv.datasets.download import content_checksum, download, is_downloaded, joined_checksum
from allocenv.datasets.fetch import DownloadError, HostError
from allocenv.datasets.registry import DATASETS, Dataset, Repository
from allocenv.utils.files.io import write_atomically
from allocenv.utils.files.paths import data_file

CONTENT = {f"{name}.txt": f"{name} {'x' * 1000}\n".encode() for name in "abcd"}
COMMIT_PATH = "/owner/name/c0ffee"
ARCHIVE_PATH = "/owner/name/archive/c0ffee.tar.gz"
PATH_A = f"{COMMIT_PATH}/a.txt"
PATH_B = f"{COMMIT_PATH}/b.txt"

NOW = 1_000_000.0


class Response(NamedTuple):
    status: int
    headers: dict
    content: bytes = b""


NOT_FOUND = Response(404, {})


def ok(content):
    return Response(200, {}, content)


def broken_off(content):
    return Response(200, {"Content-Length": 5000}, content[:100])


def too_many_requests(retry_after):
    return Response(429, {"Retry-After": retry_after})


def dataset(letters="a", folder="small"):
    """Return a data set with one file of `CONTENT` for each letter."""
    originals = tuple(f"{letter}.txt" for letter in letters)
    checksum = joined_checksum(CONTENT[name] for name in originals)
    return Dataset(
        problem="vm",
        description="letters",
        licence="MIT",
        cite="nobody",
        repository="owner/name",
        commit="c0ffee",
        originals=originals,
        sha256=checksum,
        files=tuple(f"{folder}/{name}.gz" for name in originals),
        content_sha256=checksum,
    )


def archive(letters):
    """Return a tar.gz file of the repository, with one file of `CONTENT` for each letter."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w:gz") as tar:
        for letter in letters:
            content = CONTENT[f"{letter}.txt"]
            member = tarfile.TarInfo(f"name-c0ffee/{letter}.txt")
            member.size = len(content)
            tar.addfile(member, io.BytesIO(content))
    return buffer.getvalue()


class Host(ThreadingHTTPServer):
    """A server that sends the `responses` of each path in order, and then repeats the last one."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.responses = {f"{COMMIT_PATH}/{name}": [ok(content)] for name, content in CONTENT.items()}
        self.requested_paths = []


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.requested_paths.append(self.path)
        responses = self.server.responses.get(self.path, [NOT_FOUND])
        response = responses.pop(0) if len(responses) > 1 else responses[0]

        self.send_response(response.status)
        for name, value in {"Content-Length": len(response.content), **response.headers}.items():
            self.send_header(name, str(value))
        self.end_headers()
        self.wfile.write(response.content)

    def log_message(self, *_): ...


class FakeTime:
    """A replacement for the module `time`, which records each sleep and returns at once."""

    def __init__(self):
        self.sleeps = []

    def time(self):
        return NOW

    def sleep(self, seconds):
        self.sleeps.append(seconds)


@pytest.fixture
def host(monkeypatch):
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    monkeypatch.setattr(fetch, "time", FakeTime())

    with Host() as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def mirror(tmp_path):
    """The URL of a local folder that holds only a.txt."""
    path = tmp_path / "mirror" / PATH_A.removeprefix("/")
    path.parent.mkdir(parents=True)
    path.write_bytes(CONTENT["a.txt"])
    return (tmp_path / "mirror").as_uri()


def test_a_download_is_stored_compressed_and_reports_its_progress(host, tmp_path):
    chunk_sizes = []

    download(dataset("ab"), tmp_path, host.url, lambda n_bytes, wait: chunk_sizes.append(n_bytes))

    assert gzip.decompress((tmp_path / "small/b.txt.gz").read_bytes()) == CONTENT["b.txt"]
    assert is_downloaded(dataset("ab"), tmp_path)
    assert sum(chunk_sizes) == len(CONTENT["a.txt"] + CONTENT["b.txt"])


def test_a_local_folder_can_be_the_mirror(mirror, tmp_path):
    download(dataset("a"), tmp_path, mirror)

    assert is_downloaded(dataset("a"), tmp_path)


def test_a_file_that_the_mirror_lacks_is_named(mirror, tmp_path):
    with pytest.raises(DownloadError, match=r"b\.txt"):
        download(dataset("b"), tmp_path, mirror)


def test_a_wrong_checksum_is_reported_and_keeps_the_old_file(host, tmp_path):
    old_file = tmp_path / "small/a.txt.gz"
    old_file.parent.mkdir()
    old_file.write_bytes(b"old")
    host.responses[PATH_A] = [ok(b"another")]

    with pytest.raises(DownloadError, match=f"{dataset().sha256}.*{joined_checksum([b'another'])}"):
        download(dataset(), tmp_path, host.url)

    assert [path.read_bytes() for path in old_file.parent.iterdir()] == [b"old"]


def test_a_broken_connection_is_retried(host, tmp_path):
    host.responses[PATH_A].insert(0, broken_off(CONTENT["a.txt"]))

    download(dataset(), tmp_path, host.url)

    assert is_downloaded(dataset(), tmp_path)


def test_a_connection_that_keeps_breaking_is_reported(host, tmp_path):
    host.responses[PATH_A] = [broken_off(CONTENT["a.txt"])]

    with pytest.raises(DownloadError, match="broke after 100 of 5000 bytes"):
        download(dataset(), tmp_path, host.url)

    assert not (tmp_path / "small/a.txt.gz").exists()


def test_a_missing_file_is_not_retried(host, tmp_path):
    host.responses[PATH_A] = [NOT_FOUND]

    with pytest.raises(DownloadError, match=r"a\.txt: 404"):
        download(dataset(), tmp_path, host.url)

    assert host.requested_paths == [PATH_A]


@pytest.mark.slow
@pytest.mark.parametrize("retry_after", ["7", formatdate(NOW + 7, usegmt=True)], ids=["seconds", "date"])
def test_a_short_retry_after_is_waited_for(retry_after, host, tmp_path):
    host.responses[PATH_A].insert(0, too_many_requests(retry_after))

    download(dataset(), tmp_path, host.url)

    assert fetch.time.sleeps == [7.0]


def test_a_long_retry_after_ends_the_download_with_a_hint(host, tmp_path):
    host.responses[PATH_A] = [too_many_requests("3000")]

    with pytest.raises(HostError, match="Run the same command again in 50 min"):
        download(dataset(), tmp_path, host.url)

    assert fetch.time.sleeps == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("response", "missing_letters"),
    [(ok(archive("dcba")), ""), (ok(archive("abc")), "d"), (ok(archive("dcba")[:50]), "abcd"), (NOT_FOUND, "abcd")],
    ids=["complete", "incomplete", "truncated", "absent"],
)
def test_many_files_come_from_the_archive_and_the_rest_one_by_one(response, missing_letters, host, tmp_path):
    host.responses[ARCHIVE_PATH] = [response]

    download(dataset("abcd"), tmp_path, host.url)

    assert is_downloaded(dataset("abcd"), tmp_path)
    assert host.requested_paths == [ARCHIVE_PATH, *(f"{COMMIT_PATH}/{letter}.txt" for letter in missing_letters)]


# allocenv data get


@pytest.fixture
def two_datasets(monkeypatch, tmp_path):
    """Replace the registry by two small data sets, and the data folder by an empty one."""
    monkeypatch.setenv("ALLOCENV_DATA", str(tmp_path))
    monkeypatch.setattr(commands, "DATASETS", {"one": dataset("a", "first"), "two": dataset("b", "second")})


@pytest.mark.usefixtures("two_datasets")
def test_the_command_continues_after_a_failure_and_says_how_to_retry(host, capsys):
    host.responses[PATH_A] = [NOT_FOUND]

    is_complete = commands.get_datasets((), host.url)

    output = capsys.readouterr().out
    assert not is_complete
    assert "Not downloaded: one. To retry: allocenv data get one" in output
    assert "Licence: MIT. Cite: nobody." in output


@pytest.mark.usefixtures("two_datasets")
def test_the_command_fetches_missing_and_damaged_files_and_then_nothing_more(host, tmp_path, capsys):
    (tmp_path / "second").mkdir()
    (tmp_path / "second/b.txt.gz").write_bytes(b"\x1f\x8bbroken")

    assert commands.get_datasets((), host.url)
    assert host.requested_paths == [PATH_A, PATH_B]

    capsys.readouterr()
    assert commands.get_datasets((), host.url)
    assert capsys.readouterr().out.count("already downloaded") == 2


@pytest.mark.usefixtures("two_datasets", "host")
def test_an_unreachable_host_is_reported_with_a_hint():
    with pytest.raises(HostError, match=r"127\.0\.0\.1:9 cannot be reached .*--base"):
        commands.get_datasets((), "http://127.0.0.1:9")


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("OLTP", ["OLTP"]),
        ("vm", ["medium", "large", "openb", "google"]),
        ("vm/bytedance", ["medium", "large"]),
        ("task/dcmrta_20a50t.json", ["dcmrta"]),
        ("task/taskalloc_presets.json", ["taskalloc"]),
    ],
)
def test_data_sets_are_selected_by_name_problem_or_path(query, expected):
    assert list(select_datasets([query])) == expected


def test_only_the_opt_in_data_set_is_left_out_by_default():
    assert set(DATASETS) - set(select_datasets([])) == {"taskalloc"}


def test_an_unknown_data_set_is_refused():
    with pytest.raises(ValueError, match=r"among medium, .*got 'mediun'"):
        select_datasets(["mediun"])


@pytest.mark.data
@pytest.mark.parametrize("name", [name for name in select_datasets([]) if name != "grpo"])  # may have an extra column
def test_the_data_folder_matches_the_published_checksums(name):
    contents = [data_file(file).read_bytes() for file in DATASETS[name].files]

    assert content_checksum(contents) == DATASETS[name].content_sha256


def test_a_data_set_can_come_from_two_repositories(tmp_path):
    for path in ("owner/name/c0ffee/a.txt", "owner/other/beef/b.txt"):
        write_atomically(tmp_path / path, CONTENT[Path(path).name])
    joined = dataset("ab")._replace(
        originals=("a.txt",), other_sources=(Repository("owner/other", "beef", ("b.txt",)),)
    )

    download(joined, tmp_path / "data", tmp_path.as_uri())

    assert is_downloaded(joined, tmp_path / "data")

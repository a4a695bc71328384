"""Downloads from a server on this machine: what is right is written, anything else leaves the folder as it was."""

import gzip
import io
import tarfile
import threading
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from allocenv.datasets import commands, fetch
from allocenv.datasets.commands import select_datasets
from allocenv.datasets.download import content_checksum, download, is_downloaded, joined_checksum
from allocenv.datasets.fetch import DownloadError, HostError
from allocenv.datasets.registry import DATASETS, Dataset

CONTENT = {f"{name}.txt": f"{name} {'x' * 1000}\n".encode() for name in "abcd"}
PLACE = "/owner/name/c0ffee"


def dataset(names="a", folder="small"):
    """A data set of the first files of CONTENT."""
    originals = tuple(f"{name}.txt" for name in names)
    files = tuple(f"{folder}/{name}.gz" for name in originals)
    content = joined_checksum(CONTENT[name] for name in originals)
    return Dataset("vm", "letters", "MIT", "nobody", "owner/name", "c0ffee", originals, content, files, content)


class Host(BaseHTTPRequestHandler):
    """Answers as `answers[path]` says, a list of (status, headers, content); the last one again and again."""

    answers: dict
    asked: list

    def do_GET(self):
        self.asked.append(self.path)
        left = self.answers.get(self.path, [(404, {}, b"")])
        status, headers, content = left.pop(0) if len(left) > 1 else left[0]
        self.send_response(status)
        for name, value in {"Content-Length": len(content), **headers}.items():
            self.send_header(name, str(value))
        self.end_headers()
        self.wfile.write(content)

    def log_message(self, *_): ...


@pytest.fixture
def host(monkeypatch):
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    monkeypatch.setattr(fetch, "time", Clock())
    handler = type("Handler", (Host,), {"answers": {}, "asked": []})
    handler.answers.update({f"{PLACE}/{name}": [(200, {}, content)] for name, content in CONTENT.items()})
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        handler.base = f"http://127.0.0.1:{server.server_port}"
        yield handler
        server.shutdown()


class Clock:
    """A clock that waits at once and notes for how long."""

    def __init__(self):
        self.waited = []

    def time(self):
        return 1_000_000.0

    def sleep(self, seconds):
        self.waited.append(seconds)


def test_a_download_is_compressed_and_intact(host, tmp_path):
    come = []
    download(dataset("ab"), tmp_path, host.base, lambda n, wait: come.append(n))
    assert gzip.decompress((tmp_path / "small/b.txt.gz").read_bytes()) == CONTENT["b.txt"]
    assert is_downloaded(dataset("ab"), tmp_path)
    assert sum(come) == len(CONTENT["a.txt"] + CONTENT["b.txt"])


def test_a_local_folder_can_be_the_mirror(tmp_path):
    path = tmp_path / "mirror" / PLACE[1:] / "a.txt"
    path.parent.mkdir(parents=True)
    path.write_bytes(CONTENT["a.txt"])
    mirror = (tmp_path / "mirror").as_uri()
    download(dataset(), tmp_path, mirror)
    assert is_downloaded(dataset(), tmp_path)
    with pytest.raises(DownloadError, match=r"b\.txt"):
        download(dataset("b"), tmp_path, mirror)


def test_a_wrong_checksum_is_reported_and_keeps_the_old_file(host, tmp_path):
    old = tmp_path / "small/a.txt.gz"
    old.parent.mkdir()
    old.write_bytes(b"old")
    host.answers[f"{PLACE}/a.txt"] = [(200, {}, b"another")]
    with pytest.raises(DownloadError, match=f"{dataset().sha256}.*{joined_checksum([b'another'])}"):
        download(dataset(), tmp_path, host.base)
    assert [path.read_bytes() for path in old.parent.iterdir()] == [b"old"]


def test_a_broken_connection_is_retried_then_reported(host, tmp_path):
    broken = (200, {"Content-Length": 5000}, CONTENT["a.txt"][:100])
    host.answers[f"{PLACE}/a.txt"] = [broken, (200, {}, CONTENT["a.txt"])]
    download(dataset(), tmp_path, host.base)
    assert is_downloaded(dataset(), tmp_path)
    host.answers[f"{PLACE}/b.txt"] = [broken]
    with pytest.raises(DownloadError, match="broke after 100 of 5000 bytes"):
        download(dataset("b"), tmp_path, host.base)
    assert not (tmp_path / "small/b.txt.gz").exists()


def test_a_missing_file_is_not_retried(host, tmp_path):
    del host.answers[f"{PLACE}/a.txt"]
    with pytest.raises(DownloadError, match=r"a\.txt: 404"):
        download(dataset(), tmp_path, host.base)
    assert host.asked == [f"{PLACE}/a.txt"]


@pytest.mark.parametrize("after", ["7", formatdate(1_000_007, usegmt=True)])
def test_a_host_that_asks_for_a_pause_gets_it(host, tmp_path, after):
    host.answers[f"{PLACE}/a.txt"].insert(0, (429, {"Retry-After": after}, b""))
    download(dataset(), tmp_path, host.base)
    assert fetch.time.waited == [7.0]


def test_a_long_pause_ends_the_command_with_what_to_do(host, tmp_path):
    host.answers[f"{PLACE}/a.txt"] = [(429, {"Retry-After": "3000"}, b"")]
    with pytest.raises(HostError, match="Run the same command again in 50 min"):
        download(dataset(), tmp_path, host.base)
    assert fetch.time.waited == []


def archive(names):
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz") as members:
        for name in names:
            member = tarfile.TarInfo(f"name-c0ffee/{name}")
            member.size = len(CONTENT[name])
            members.addfile(member, io.BytesIO(CONTENT[name]))
    return packed.getvalue()


def test_many_files_come_as_one_archive_and_single_where_it_lacks_them(host, tmp_path):
    address = "/owner/name/archive/c0ffee.tar.gz"
    whole = archive(["d.txt", "c.txt", "b.txt", "a.txt"])
    singles = [f"{PLACE}/{name}" for name in CONTENT]
    for answer, asked in (
        ((200, {}, whole), []),
        ((200, {}, archive(["a.txt", "b.txt", "c.txt"])), singles[3:]),
        ((200, {}, whole[:50]), singles),
        ((404, {}, b""), singles),
    ):
        host.answers[address], host.asked[:] = [answer], []
        download(dataset("abcd"), tmp_path, host.base)
        assert is_downloaded(dataset("abcd"), tmp_path)
        assert host.asked == [address, *asked]


@pytest.fixture
def get(host, monkeypatch, tmp_path, capsys):
    """`allocenv data get NAME...` with two small data sets."""
    monkeypatch.setenv("ALLOCENV_DATA", str(tmp_path))
    known = {"one": dataset("a", "first"), "two": dataset("b", "second")}
    monkeypatch.setattr(commands, "DATASETS", known)

    def run(*names, base=None):
        done = commands.get_datasets(names, base or host.base)
        return done, capsys.readouterr().out

    return run


def test_the_command_resumes_and_replaces_damaged_files(get, host, tmp_path):
    good, host.answers[f"{PLACE}/a.txt"] = host.answers[f"{PLACE}/a.txt"], [(404, {}, b"")]
    done, out = get()
    assert not done
    assert "Not downloaded: one. To retry: allocenv data get one" in out
    assert "Licence: MIT. Cite: nobody." in out
    host.answers[f"{PLACE}/a.txt"], host.asked[:] = good, []
    (tmp_path / "second/b.txt.gz").write_bytes(b"\x1f\x8bbroken")
    assert get()[0]
    assert host.asked == [f"{PLACE}/a.txt", f"{PLACE}/b.txt"]
    assert get()[1].count("already downloaded") == 2


def test_without_a_network_one_line_says_what_to_do(get):
    with pytest.raises(HostError, match=r"127\.0\.0\.1:9 cannot be reached .*--base"):
        get(base="http://127.0.0.1:9")


def test_data_sets_are_chosen_by_name_problem_and_path():
    assert list(select_datasets(["OLTP"])) == ["OLTP"]
    assert set(select_datasets(["vm"])) == {"medium", "large", "openb"}
    assert list(select_datasets(["task/dcmrta_20a50t.json"])) == ["dcmrta"]
    assert list(select_datasets(["vm/bytedance"])) == ["medium", "large"]
    assert set(DATASETS) - set(select_datasets([])) == {"taskalloc"}
    assert list(select_datasets(["task/taskalloc_presets.json"])) == ["taskalloc"]
    with pytest.raises(ValueError, match=r"among medium, .*got 'mediun'"):
        select_datasets(["mediun"])


@pytest.mark.data
@pytest.mark.parametrize(
    "name", [name for name in select_datasets([]) if name != "grpo"]
)  # whose file may have a column more
def test_the_data_folder_holds_what_is_published(name):
    from allocenv.utils.paths import data_file

    contents = [data_file(file).read_bytes() for file in DATASETS[name].files]
    assert content_checksum(contents) == DATASETS[name].content_sha256

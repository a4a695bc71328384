"""A trace that is compressed, or that is the only one in an archive, is read like the plain file."""

import bz2
import gzip
import io
import lzma
import tarfile
import zipfile
from compression import zstd

import pytest

from allocenv.problems.storage.readers import read_trace
from allocenv.utils.errors import InputError

FIU = b"10000000241000 77 worker 9920 8 R 8 0 00\n10000050490000 77 worker 5056 8 W 8 0 01\n"


def as_tar(files):
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, content in files.items():
            member = tarfile.TarInfo(name)
            member.type = tarfile.DIRTYPE if name.endswith("/") else tarfile.REGTYPE
            member.size = len(content)
            archive.addfile(member, io.BytesIO(content))
    return buffer.getvalue()


def as_zip(files):
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, content in files.items():
            archive.writestr(name, content)
    return buffer.getvalue()


WITH_COMPANIONS = {"fiu/": b"", "fiu/._day1": b"\0\5", "fiu/day1": FIU, "fiu/README.txt": b"One day."}
PACKED_TRACES = {
    "bz2": bz2.compress(FIU),
    "tar": as_tar({"day1": FIU}),
    "tar.gz": gzip.compress(as_tar(WITH_COMPANIONS)),
    "tar.bz2": bz2.compress(as_tar({"day1": FIU})),
    "tar.xz": lzma.compress(as_tar({"day1": FIU})),
    "tar.zst": zstd.compress(as_tar({"day1": FIU})),
    "gz.tar": as_tar({"day1.gz": gzip.compress(FIU)}),
    "zip": as_zip(WITH_COMPANIONS),
}


@pytest.fixture
def path(tmp_path):
    return tmp_path / "trace"


@pytest.mark.parametrize("packing", PACKED_TRACES)
def test_a_packed_trace_is_read(packing, path):
    path.write_bytes(PACKED_TRACES[packing])

    requests = read_trace(path, "fiu").requests

    assert requests.time.tolist() == [0, 50_249_000]
    assert requests.address[requests.first_page].tolist() == [1240, 632]
    assert requests.is_write.tolist() == [False, True]


def test_the_name_inside_the_archive_gives_the_format_and_its_unit(path):
    path.write_bytes(as_tar({"arc/OLTP.lis.bz2": bz2.compress(b"5 2 0 0\n")}))

    assert read_trace(path).requests.address.tolist() == [5, 6]


@pytest.mark.parametrize("pack", [as_tar, as_zip])
@pytest.mark.parametrize(
    ("files", "message"),
    [({"day1": FIU, "day2": FIU}, "'day1', 'day2'.*unpack"), ({"README": b"Nothing."}, "found 0, expected one")],
)
def test_an_archive_without_exactly_one_trace_is_refused(pack, files, message, path):
    path.write_bytes(pack(files))

    with pytest.raises(InputError, match=message):
        read_trace(path, "fiu", max_requests=1)


@pytest.mark.parametrize(
    "content",
    [
        PACKED_TRACES["bz2"][:-5],
        PACKED_TRACES["bz2"][:20] + bytes(50),
        PACKED_TRACES["tar"][: tarfile.BLOCKSIZE + FIU.index(b"\n") + 1],
        gzip.compress(as_tar({"day1": FIU}) + bytes(200_000))[:-8] + bytes(8),
        PACKED_TRACES["zip"][:-30],
    ],
    ids=["short bz2", "damaged bz2", "short tar", "wrong checksum", "short zip"],
)
def test_damage_is_reported(content, path):
    path.write_bytes(content)

    with pytest.raises(InputError, match="compressed data"):
        read_trace(path, "fiu")

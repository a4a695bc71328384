"""In a format of several files, the file that is named is read or refused. A neighbour never takes its place.

The named file is damaged here, beside intact ones. So any result would show that it has been passed over.
"""

import gzip
import json
import shutil
from pathlib import Path

import pytest

from allocenv.problems.missions.readers.folders import read_missions
from allocenv.problems.storage.readers import read_requests
from allocenv.problems.vm.readers.registry import READERS, read_cluster
from allocenv.utils.errors import InputError
from tests.problems.storage.readers.test_cpu_files import write_recording

DATA = Path(__file__).parent / "data" / "vm"
NAMES = ("{stem}{suffix}", "{stem}_today{suffix}", "{stem} (1){suffix}", "old_{stem}{suffix}", "{stem}{suffix}.gz")


def write_snapshot(format, folder):
    if format != "kubernetes":
        shutil.copytree(DATA / format, folder, dirs_exist_ok=True)
        return

    items = json.loads((DATA / "kubernetes.json").read_text())["items"]
    for name, is_node in (("nodes.json", True), ("pods.json", False)):
        (folder / name).write_text(
            json.dumps({"items": [item for item in items if (item["kind"] == "Node") == is_node]})
        )


def assert_no_file_is_passed_over(folder, read):
    for file in sorted(folder.iterdir()):
        intact = file.read_bytes()
        for pattern in NAMES:
            named = folder / pattern.format(stem=file.stem, suffix=file.suffix)
            damaged = intact + b'\n"unfinished'
            named.write_bytes(gzip.compress(damaged) if named.suffix == ".gz" else damaged)

            try:
                read(named)
            except InputError:
                named.unlink()
                file.write_bytes(intact)
            else:
                pytest.fail(f"{named.name} was neither read nor refused")


@pytest.mark.parametrize("is_detected", [True, False])
@pytest.mark.parametrize("format", sorted(READERS.keys() - {"bytedance"}))  # which has one file
def test_snapshots(tmp_path, format, is_detected):
    write_snapshot(format, tmp_path)
    assert read_cluster(tmp_path).format == format

    assert_no_file_is_passed_over(tmp_path, lambda path: read_cluster(path, None if is_detected else format))


def test_missions(tmp_path):
    (tmp_path / "day_entities.csv").write_text("id\nAna\n")
    (tmp_path / "day_tasks.csv").write_text("id\nleak\n")
    assert len(read_missions([str(tmp_path / "day_entities.csv")], None, {}, ())) == 1

    assert_no_file_is_passed_over(tmp_path, lambda path: read_missions([str(path)], None, {}, ()))


@pytest.mark.slow
def test_recordings_of_blktrace(tmp_path):
    write_recording(tmp_path / "sda", cpus=[0, 1])
    assert read_requests(tmp_path / "sda.blktrace.1").format == "blktrace"

    assert_no_file_is_passed_over(tmp_path, read_requests)


def test_a_folder_with_two_different_tables_of_one_kind_is_refused(tmp_path):
    write_snapshot("table", tmp_path)
    (tmp_path / "vms.csv.gz").write_bytes(gzip.compress(b"id,pm,cpu,memory_gib\nv,h1,1,1\n"))

    assert read_cluster(tmp_path / "vms.csv.gz").n_vms == 1
    with pytest.raises(InputError, match=r"vms\.csv and vms\.csv\.gz differ"):
        read_cluster(tmp_path)

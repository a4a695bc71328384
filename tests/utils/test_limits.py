"""Inputs past a limit are refused before they take the memory, and the manual states each limit."""

import gzip
import re
import tracemalloc
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import Mock

import numpy as np
import pytest

from allocenv.cli import app as cli
from allocenv.problems.budget.readers.history import read_history
from allocenv.problems.missions.readers.mission import read_mission_file
from allocenv.problems.missions.readers.to_routing import to_routing_mission
from allocenv.problems.storage.readers import read_requests
from allocenv.problems.vm.instances.calibrated import calibrated_cluster
from allocenv.utils import limits
from allocenv.utils.errors import InputError
from allocenv.utils.files import io, tables

MANUAL = Path(__file__).parents[2] / "docs" / "reference" / "files.md"


@contextmanager
def at_most_megabytes(megabytes):
    tracemalloc.start()
    try:
        yield
        assert tracemalloc.get_traced_memory()[1] < megabytes * 1e6
    finally:
        tracemalloc.stop()


def write_mission(folder, n_tasks):
    (folder / "people.csv").write_text("id\nAna\n")
    (folder / "jobs.csv").write_text("id,x,y\n" + "".join(f"j{i},{i % 300},{i // 300}\n" for i in range(n_tasks)))
    return folder / "people.csv", folder / "jobs.csv"


def test_the_manual_states_every_limit():
    text = MANUAL.read_text(encoding="utf-8")
    for limit in vars(limits).values():
        if isinstance(limit, limits.Limit):
            assert f"| {limit.maximum:,} {limit.unit}" in text


@pytest.mark.parametrize(("pack", "found"), [(bytes, "2,000"), (gzip.compress, "at least 2,000")])
def test_a_file_is_measured_before_and_while_it_is_unpacked(tmp_path, monkeypatch, pack, found):
    monkeypatch.setattr(io, "FILE_BYTES", limits.FILE_BYTES._replace(maximum=1000))
    (tmp_path / "a").write_bytes(pack(b"x" * 2000))

    with pytest.raises(InputError, match=f"a: {found} bytes exceed the limit of 1,000. Check"):
        io.read_content(tmp_path / "a")


@pytest.mark.parametrize("line", [b"q,1\n", b'"q",1\n', b"{}\n"])
def test_rows_are_counted_before_they_are_parsed(tmp_path, line):
    (tmp_path / "a").write_bytes(line * (limits.TABLE_ROWS.maximum + 2))

    with pytest.raises(InputError, match="10,000,001 rows exceed the limit of 10,000,000"):
        read_history(tmp_path / "a")


def test_line_breaks_within_quotes_are_no_rows(tmp_path, monkeypatch):
    monkeypatch.setattr(tables, "TABLE_ROWS", limits.TABLE_ROWS._replace(maximum=2))
    monkeypatch.setattr(io, "_BLOCK_BYTES", 3)
    (tmp_path / "a").write_bytes(b'id\n"a\n\n\n\n\n\n\nb"\n"c\nd"\n')

    assert len(tables.read_table("a", tables.read_table_content(tmp_path / "a"), ["id"])) == 2


@pytest.mark.slow
def test_a_parquet_file_is_judged_by_its_metadata(tmp_path):
    pyarrow, parquet = pytest.importorskip("pyarrow"), pytest.importorskip("pyarrow.parquet")
    parquet.write_table(pyarrow.table({"reward": np.zeros(limits.TABLE_ROWS.maximum + 1, bool)}), tmp_path / "a")

    with at_most_megabytes(50), pytest.raises(InputError, match="10,000,001 rows exceed"):
        read_history(tmp_path / "a")


def test_sizes_in_the_wrong_unit_are_refused(tmp_path):
    (tmp_path / "a.csv").write_text("".join(f"{2**40 * i},{2**21}\n" for i in range(2000)))

    with pytest.raises(InputError, match=r"a\.csv: 524,288,000 distinct pages exceed .* unit of the sizes"):
        read_requests(tmp_path / "a.csv", columns="offset:512,size:512")


def test_too_many_tasks_or_machines_are_refused(tmp_path):
    with pytest.raises(InputError, match=r"jobs\.csv: 20,001 tasks and entities exceed the limit of 12,000"):
        read_mission_file(*write_mission(tmp_path, 20_000))
    with pytest.raises(InputError, match="10,000,000 machines exceed the limit of 100,000"):
        calibrated_cluster(10**7, np.random.default_rng(0))


@pytest.mark.slow
def test_a_mission_takes_little_more_than_its_matrix(tmp_path):
    paths = write_mission(tmp_path, 3000)

    with at_most_megabytes(1.25 * 8 * 3001**2 / 1e6):
        to_routing_mission(read_mission_file(*paths))


def test_a_lack_of_memory_is_reported_in_one_line(monkeypatch, capsys):
    monkeypatch.setattr(cli, "app", lambda prog_name: np.empty(2**60, np.uint8))
    monkeypatch.setattr(cli, "gc", Mock())

    with pytest.raises(SystemExit, match="2"):
        cli.main()
    assert re.fullmatch(r"Error: out of memory \(Unable to allocate 1.00 EiB.*\n", capsys.readouterr().err)

"""A command that needs an optional package says in one line how to install it."""

import subprocess
import sys
from importlib.util import find_spec

import pytest
from openpyxl import Workbook


@pytest.fixture
def hide_package(monkeypatch):
    """A function that makes a package look as if it were not installed."""

    def hide(package):
        monkeypatch.setattr(
            "allocenv.utils.code.imports.find_spec", lambda name: None if name == package else find_spec(name)
        )

    return hide


def test_tuning_needs_optuna(fails, hide_package):
    hide_package("optuna")

    message = fails("tune", "vm/two_stage")

    assert '`allocenv tune` needs the package optuna. In a clone of allocenv: pip install ".[tune]"' in message


def test_an_excel_workbook_needs_openpyxl(fails, hide_package, tmp_path):
    Workbook().save(tmp_path / "export.xlsx")
    hide_package("openpyxl")

    message = fails("evaluate", "vm", "--instances", "export.xlsx")

    assert "export.xlsx: an Excel workbook needs the package openpyxl" in message
    assert 'pip install ".[excel]"' in message


@pytest.mark.parametrize("command", ["train vm", "tune vm/two_stage", "evaluate vm", "evaluate storage"])
def test_the_ray_engine_needs_ray(fails, hide_package, command):
    hide_package("ray")

    message = fails(*command.split(), "--engine", "ray")

    assert '`ray` needs the package ray. In a clone of allocenv: pip install ".[ray]"' in message


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "need"),
    [
        ("list", ""),
        ("train vm", "Training"),
        ("plan storage --input a.zst", "a.zst"),
        ("plan vm --input a.zst", "a.zst"),
    ],
)
def test_a_python_without_zstd_refuses_only_what_needs_it(command, need, tmp_path):
    (tmp_path / "a.zst").write_bytes(b"\x28\xb5\x2f\xfd")
    code = "import sys; sys.modules['_zstd'] = None; from allocenv.cli.app import main; main()"
    result = subprocess.run(
        [sys.executable, "-c", code, *command.split()], cwd=tmp_path, capture_output=True, text=True
    )

    assert result.returncode == (2 if need else 0), result.stderr
    assert (f"{need} needs compression.zstd" in result.stderr) == bool(need)

"""The command that is recorded with a result."""

import sys
import tempfile

import pytest

from allocenv.utils.code.provenance import provenance


@pytest.mark.parametrize(
    ("argument", "recorded"),
    [
        ("{temporary}/x7f3/runs", "TEMP/runs"),
        ("--out={temporary}/x7f3/runs", "--out=TEMP/runs"),
        ("{temporary}/a.csv,P2,{temporary}/b.csv", "TEMP/a.csv,P2,TEMP/b.csv"),
        ("out/runs/", "out/runs/"),
        ("/data/traces", "/data/traces"),
    ],
)
def test_a_recorded_command_names_no_temporary_folder(argument, recorded, monkeypatch):
    monkeypatch.setattr(sys, "argv", ["allocenv", "train", argument.format(temporary=tempfile.gettempdir())])

    assert provenance()["command"].replace('"', "") == f"allocenv train {recorded}"  # Windows quotes more

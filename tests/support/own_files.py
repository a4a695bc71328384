"""The files of a user who has written a problem of their own (tests/data/cases/rl)."""

import shutil
import sys
from pathlib import Path

import pytest

from tests.support.paths import DATA

OWN_FILES = ("packing.py", "packing.toml", "buggy.py")


def copy_own_files(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Put the files into the working folder. Modules of the same names, from other tests, are forgotten."""
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    for name in OWN_FILES:
        shutil.copy(DATA / "cases" / "rl" / name, folder)

        module = Path(name).stem
        monkeypatch.setitem(sys.modules, module, None)  # so that the entry is restored after the test
        del sys.modules[module]

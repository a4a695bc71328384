import shutil
import sys

import pytest

from allocenv.utils.code.provenance import library_version
from tests.support.versions import feign_later_version
from tests.upgrade.specimens import SPECIMENS


@pytest.fixture
def enter(tmp_path, monkeypatch):
    """A function that makes a copy of a version's specimens the working folder."""

    def enter(version):
        monkeypatch.chdir(shutil.copytree(SPECIMENS / version, tmp_path / version))
        if version == library_version():  # otherwise, any edit to a clone would stop these runs from resuming
            feign_later_version(monkeypatch)

    monkeypatch.setattr(sys, "path", list(sys.path))  # loading a user's problem adds the working folder
    monkeypatch.setattr("allocenv.utils.processes.workers.usable_cores", lambda: 1)
    yield enter
    for module in ("crates", "doubled"):
        sys.modules.pop(module, None)

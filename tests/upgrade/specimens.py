"""The files that released versions have stored, and what each version found in them.

python -m tests.upgrade.specimens VERSION    # add the missing results to that folder's expected.json
"""

import json
import os
import shutil
import sys
import tempfile
from pathlib import Path

from tests.support.paths import ROOT
from tests.upgrade import openers

SPECIMENS = ROOT / "tests" / "data" / "specimens"
VERSIONS = sorted(file.parent.name for file in SPECIMENS.glob("*/expected.json"))


def entries_of(version):
    """Return the function, the arguments and the result of each specimen of a version, by its kind and name."""
    return json.loads((SPECIMENS / version / "expected.json").read_text())


def opened(entry):
    """Return what this version finds in a specimen. The working folder must be a copy of its version's folder."""
    return getattr(openers, entry["function"])(*entry["arguments"])


def record(version):
    entries = entries_of(version)
    for entry in (entry for by_name in entries.values() for entry in by_name.values() if "result" not in entry):
        with tempfile.TemporaryDirectory() as folder:
            os.chdir(shutil.copytree(SPECIMENS / version, Path(folder, version)))
            entry["result"] = opened(entry)
            os.chdir(ROOT)

    (SPECIMENS / version / "expected.json").write_text(json.dumps(entries, indent=1) + "\n")


if __name__ == "__main__":
    record(*sys.argv[1:])

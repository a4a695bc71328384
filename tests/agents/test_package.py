"""The folder `agents` is importable only as `allocenv.agents`."""

import subprocess
import sys

from tests.support.paths import ROOT


def test_the_top_level_name_is_refused():
    command = [sys.executable, "-c", "import agents.config"]
    process = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert "ImportError: Import this package as `allocenv.agents`, not as `agents`." in process.stderr

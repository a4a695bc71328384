"""The folder `agents` is importable only as `allocenv.agents`."""

import subprocess
import sys
from pathlib import Path

REPOSITORY = Path(__file__).parents[2]


def test_the_top_level_name_is_refused():
    command = [sys.executable, "-c", "import agents.config"]
    process = subprocess.run(command, cwd=REPOSITORY, capture_output=True, text=True, check=False)
    assert "ImportError: Import this package as `allocenv.agents`, not as `agents`." in process.stderr

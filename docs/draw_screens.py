"""Photograph the demo's report and its TensorBoard for the README. This needs Chromium.

make demo
python docs/draw_screens.py out/demo
"""

import os
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.parse import quote

from tensorboard.program import TensorBoard

from allocenv.agents.training.tensorboard import TENSORBOARD_URL

PICTURES = Path(__file__).parent / "pictures"
WINDOW = "1280,1080"
WAIT_MILLISECONDS = 30_000


def photograph(address: str, file: Path) -> None:
    """Save the first screen of a page."""
    with TemporaryDirectory() as profile:
        options = [
            f"--user-data-dir={profile}",
            f"--window-size={WINDOW}",
            f"--virtual-time-budget={WAIT_MILLISECONDS}",
        ]
        options += ["--no-sandbox"] if os.geteuid() == 0 else []  # the sandbox refuses to run as root
        command = ["chromium", "--headless", "--hide-scrollbars", *options, f"--screenshot={file}", address]
        subprocess.run(command, check=True, capture_output=True)


def main(demo: Path) -> None:
    photograph((demo / "report.html").absolute().as_uri(), PICTURES / "report.png")

    server = TensorBoard()
    server.configure(logdir=str(demo / "runs"), host="localhost", port=0, reload_interval=0, reload_task="blocking")
    _, _, query = TENSORBOARD_URL.partition("?")
    query += f"&tagFilter={quote('^eval/')}&forceSVG=true"  # the browser would not wait for charts that a worker draws
    photograph(f"{server.launch()}?{query}", PICTURES / "tensorboard.png")


if __name__ == "__main__":
    main(Path(sys.argv[1]))

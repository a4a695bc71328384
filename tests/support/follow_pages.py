"""Run the commands and the code of pages as they are printed, in order, in the working directory.

    python follow_pages.py [--briefly] PAGE...

`.ci/installed` does this in an empty folder, with the installed wheel. It fails at the first block that does.
With `--briefly`, `allocenv train` stops after one update and `allocenv evaluate` plays only a few instances.
"""

import argparse
import re
import shlex
import subprocess
import time
from itertools import pairwise
from pathlib import Path
from urllib.request import urlopen

BLOCK = re.compile(r"```(bash|python)\n(.*?)```", re.S)
ADDRESS = re.compile(r"http://\S+/")
LOADING_SECONDS = 60
INSTALL = "pip install ."  # the caller has done that, and the working directory is no clone

#: The options that shorten a command. They replace any that the page gives.
BRIEF_OPTIONS = {
    "allocenv train": "--steps 1 --set train.learning_rate_decay=false --set train.n_eval_episodes=4",
    "allocenv evaluate": "--limit 4",
}


def follow(page: Path, briefly: bool) -> None:
    for language, code in BLOCK.findall(page.read_text(encoding="utf-8")):
        if language == "python":
            print(code, flush=True)
            subprocess.run(["python", "-c", code], check=True)
            continue

        for command in code.replace("\\\n", " ").splitlines():
            if shlex.join(shlex.split(command, comments=True)) in ("", INSTALL):
                continue

            command = shortened(command) if briefly else command
            print(f"$ {command}", flush=True)
            if command.startswith("tensorboard"):
                open_tensorboard(command)
            else:
                subprocess.run(command, shell=True, check=True)


def shortened(command: str) -> str:
    """Return the command with its `BRIEF_OPTIONS`, if it has any."""
    options = BRIEF_OPTIONS.get(" ".join(command.split()[:2]))
    return shlex.join(with_options(shlex.split(command, comments=True), options.split())) if options else command


def with_options(words: list[str], options: list[str]) -> list[str]:
    """Return a command's words with these options in place of its own, since an option may be given only once."""
    flags = {flag for flag, value in pairwise(options) if flag.startswith("--") and not value.startswith("--")}
    flags.discard("--set")

    pairs = zip(["", *words], words, strict=False)
    return [*(word for previous, word in pairs if previous not in flags and word not in flags), *options]


def open_tensorboard(command: str) -> None:
    """Start TensorBoard, wait until it has a chart of the score, and end it."""
    with subprocess.Popen(f"exec {command}", shell=True, stderr=subprocess.PIPE, text=True) as server:
        try:
            lines_with_address = (line for line in server.stderr if line.startswith("TensorBoard") and "http" in line)
            address = ADDRESS.search(next(lines_with_address))[0]

            for _ in range(LOADING_SECONDS):
                with urlopen(f"{address}data/plugin/scalars/tags") as response:
                    if b"score" in response.read():
                        return
                time.sleep(1)
            raise AssertionError("TensorBoard shows no score.")
        finally:
            server.terminate()
            server.communicate()  # its handler writes to the pipe first, and would never exit if that were closed


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("pages", nargs="+", type=Path)
    parser.add_argument("--briefly", action="store_true")
    arguments = parser.parse_args()

    for page in arguments.pages:
        follow(page, arguments.briefly)

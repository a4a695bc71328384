"""An exported C header, compiled here and run on many states."""

import shutil
import subprocess
from pathlib import Path
from string import Template

import numpy as np

FLAGS = ("-O2", "-Wall", "-Werror", "-std=c99")
ANSWER = Template("""\
#include <stdio.h>
#include "$name.h"
int main(void) {
    uint8_t bins[${NAME}_FEATURES];
    while (fread(bins, 1, sizeof bins, stdin) == sizeof bins)
        putchar(${name}_choose(bins));
    return 0;
}
""")


def find_compiler() -> str | None:
    """A C compiler on this machine."""
    return shutil.which("cc") or shutil.which("gcc") or shutil.which("clang")


def run_c(header: str, source: str, folder: Path, given: bytes = b"", name: str = "placement") -> bytes:
    """What a program that includes the header prints."""
    (folder / f"{name}.h").write_text(header)
    (folder / "program.c").write_text(source)
    program = folder / "program"
    subprocess.run([find_compiler(), *FLAGS, "-o", str(program), str(folder / "program.c")], check=True)
    return subprocess.run([str(program)], input=given, capture_output=True, check=True, timeout=120).stdout


def chosen_in_c(header: str, states: np.ndarray, folder: Path, name: str = "placement") -> np.ndarray:
    """The device that the header chooses in each state [N, F] uint8."""
    source = ANSWER.substitute(name=name, NAME=name.upper())
    return np.frombuffer(run_c(header, source, folder, states.tobytes(), name), np.uint8)

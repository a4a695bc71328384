"""The commands that we print can be pasted into a shell."""

import json
import subprocess
import sys
from pathlib import Path, PureWindowsPath

import pytest

from allocenv.utils.display.shell import command_line

WORDS = ["a=1,b=2", "my runs", "", ".[ray]", "it's", "R&D (new)", "a;b|c>d", "#1", "@a", "~", "*", "^", "Łódź"]
SPECIAL_WORDS = ['name="a b"', "runs\\vm\\", "now!"]


def arguments_received(words):
    """Return what a program receives from this system's shell, which is cmd.exe on Windows."""
    arguments = command_line("-c", "import json, sys; print(json.dumps(sys.argv[1:]))", *words)
    return json.loads(subprocess.check_output(f'"{sys.executable}" {arguments}', shell=True))


@pytest.mark.parametrize("words", [WORDS, SPECIAL_WORDS])
def test_the_shell_passes_on_the_arguments(words):
    assert arguments_received(words) == words


@pytest.mark.posix("sh")
def test_sh_expands_nothing():
    words = ["$HOME", "`echo a`", "it's $(echo a)"]

    assert arguments_received(words) == words


def test_powershell_expands_nothing(monkeypatch):
    monkeypatch.setattr(sys, "platform", "win32")

    assert command_line("it's $(echo a)", "”; echo ’") == "'it''s $(echo a)' '”; echo ’’'"


@pytest.mark.parametrize("platform", ["linux", "win32"])
def test_a_usual_command_is_the_same_on_every_system(platform, monkeypatch):
    paths = [PureWindowsPath(r"runs\vm"), PureWindowsPath(r"C:\Ann's runs\vm")]
    monkeypatch.setattr(sys, "platform", platform)

    assert command_line("allocenv", "compare", *paths) == 'allocenv compare runs/vm "C:/Ann\'s runs/vm"'


def test_a_path_is_not_taken_for_an_option():
    assert command_line("--out", Path("-runs")) == "--out ./-runs"

"""When allocenv forks, and that no fork outlives its parent."""

import os
import subprocess
import sys

import pytest

from allocenv.utils.process import Background

PATIENCE_SECONDS = 60

PARENT = """
import os, signal, sys
from allocenv.utils.pool import local_pool
from allocenv.utils.process import Background

def work(*args):
    signal.alarm(120)  # so that a failing test leaves nothing behind
    print("started", flush=True)
    sum(range(10**15))  # holds the GIL

{start}
    sys.stdin.read()
"""


def test_nothing_forks_unasked_on_macos(monkeypatch):
    monkeypatch.setattr(sys, "platform", "darwin")

    with Background(os.getpid) as call:
        assert call.result() == os.getpid()


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="needs fork and prctl")
@pytest.mark.parametrize(
    ("start", "is_killed"),
    [
        pytest.param("with Background(work):", True, id="background"),
        pytest.param("with local_pool(work, 2) as pool:\n    pool.submit(['task'])", True, id="pool"),
        pytest.param("if call := Background(work):", False, id="never closed"),
    ],
)
def test_a_busy_child_ends_with_its_parent(start, is_killed):
    command = [sys.executable, "-c", PARENT.format(start=start)]
    parent = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    assert parent.stdout.readline() == "started\n"

    if is_killed:
        parent.kill()

    # The output ends only when the children, which share it, have ended too.
    assert parent.communicate(timeout=PATIENCE_SECONDS) == ("", None)

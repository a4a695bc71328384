"""Helpers compile beside the calling process. They change no result, and none outlives that process."""

import json
import signal
import subprocess
import sys
from contextlib import suppress

import psutil
import pytest

from allocenv.utils.processes.compilers import PROCESSES_VARIABLE
from tests.support.processes import environment_with_cache, run_python
from tests.support.waiting import HUNG, wait_until

pytestmark = pytest.mark.slow

PREAMBLE = """
import hashlib, json, multiprocessing, sys
import psutil
from numba.core import event
import allocenv
from allocenv.utils.processes import cores, workers

cores.usable_cores = lambda: 3
cores.usable_core_ids = lambda: [0, 1, 2]

n_helpers = []
plain_init = workers.Workers.__init__
workers.Workers.__init__ = lambda self, task, n: (n_helpers.append(n), plain_init(self, task, n))[1]

def play(problem="budget"):
    with event.install_recorder("numba:compile") as compilations:
        env = allocenv.make(problem)
        obs, _ = env.reset(seed=0)
        digest = hashlib.md5()
        for _ in range(10):
            obs, reward, *_ = env.step(obs["action_mask"].argmax())
            digest.update(b"".join(array.tobytes() for array in obs.values()) + repr(reward).encode())

    functions = [each.data["dispatcher"].py_func for _, each in compilations.buffer if each.is_start]
    n_compiled = sum(function.__module__.startswith("allocenv") for function in functions)
    print(json.dumps({"digest": digest.hexdigest(), "n_helpers": sum(n_helpers), "n_compiled": n_compiled}), flush=True)
"""


def environment(cache, processes=""):
    return environment_with_cache(cache, **{PROCESSES_VARIABLE: processes})


def play(cache, code="play()", processes=""):
    return json.loads(run_python("-c", PREAMBLE + code, environment=environment(cache, processes)))


def start(cache, code="play()"):
    command = [sys.executable, "-c", PREAMBLE + code]
    return subprocess.Popen(command, env=environment(cache), stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)


def helpers_of(process):
    with suppress(psutil.Error):
        return [child for child in psutil.Process(process.pid).children() if "LokyProcess" in " ".join(child.cmdline())]


def has_ended(process):
    with suppress(psutil.NoSuchProcess):
        return process.status() == psutil.STATUS_ZOMBIE
    return True


@pytest.fixture(scope="module")
def alone(tmp_path_factory):
    """What a process reports that compiles everything itself."""
    return play(tmp_path_factory.mktemp("alone"), processes="1")


def test_helpers_start_only_on_a_cold_cache_and_change_no_result(alone, tmp_path):
    cold = play(tmp_path, "play(); multiprocessing.set_start_method('spawn')")  # which is still the user's to choose
    warm = play(tmp_path)

    assert cold["digest"] == warm["digest"] == alone["digest"]
    assert (alone["n_helpers"], cold["n_helpers"], warm["n_helpers"]) == (0, 2, 0)
    assert cold["n_compiled"] > 0 == warm["n_compiled"]
    assert not list(tmp_path.rglob("core-*.lock"))


def test_processes_that_start_together_share_the_cores_and_the_work(alone, tmp_path):
    reports = [json.loads(process.communicate(timeout=HUNG)[0]) for process in [start(tmp_path) for _ in range(4)]]

    assert {report["digest"] for report in reports} == {alone["digest"]}
    assert sum(report["n_compiled"] for report in reports) <= alone["n_compiled"]
    assert sum(report["n_helpers"] for report in reports) < 4  # on its own, each would start two


def test_a_job_is_compiled_in_advance_as_far_as_that_works_without_torch(alone, tmp_path):
    code = "from allocenv.jit.ahead import compile_jobs; compile_jobs(['train budget/two_stage']); play()"

    report = play(tmp_path, f"sys.modules['torch'] = None; {code}")

    assert report == {"digest": alone["digest"], "n_helpers": 0, "n_compiled": 0}


def test_a_child_process_starts_no_helper(tmp_path):
    assert play(tmp_path, "multiprocessing.parent_process = object; play()")["n_helpers"] == 0


def test_a_command_in_one_process_starts_no_helper(tmp_path):
    code = "allocenv.evaluate('budget', against='naive', limit=1, processes=1, progress=False); print(sum(n_helpers))"

    assert play(tmp_path, code) == 0


@pytest.mark.parametrize("stop", [pytest.param("interrupt", marks=pytest.mark.posix("signals")), "kill"])
def test_no_helper_outlives_its_parent_and_the_next_start_works(alone, stop, tmp_path):
    process = start(tmp_path, "import signal; signal.signal(signal.SIGINT, signal.default_int_handler); play()")
    parent = psutil.Process(process.pid)
    wait_until(lambda: len(parent.children()) > 2 and any(tmp_path.rglob("*.kernel")))  # two may be resource trackers
    children = parent.children(recursive=True)

    if stop == "kill":
        process.kill()
    else:
        process.send_signal(signal.SIGINT)

    assert process.wait(HUNG) != 0
    wait_until(lambda: all(map(has_ended, children)))
    assert play(tmp_path)["digest"] == alone["digest"]


def test_a_script_does_not_wait_for_its_helpers_when_it_ends(tmp_path):
    assert play(tmp_path, "allocenv.make_problem('vm').sizes; print(sum(n_helpers))") == 2
    assert not list(tmp_path.rglob("_observe-*.kernel"))


@pytest.mark.posix("the command lines of loky's workers")
def test_a_helper_that_dies_costs_only_time(alone, tmp_path):
    process = start(tmp_path)

    wait_until(lambda: helpers_of(process))[0].kill()

    assert json.loads(process.communicate(timeout=HUNG)[0])["digest"] == alone["digest"]


def test_an_outdated_list_costs_only_time(alone, tmp_path):
    code = """
from allocenv.jit.kernel_list import kernel_list
kernels = kernel_list().kernels
for index, kernel in enumerate(kernels):
    if kernel.is_twin:
        kernels[index] = kernel._replace(name=kernel.name + "_gone") if index % 2 else kernel._replace(arguments=[0])
play()
"""
    assert play(tmp_path, code)["digest"] == alone["digest"]


def test_no_helper_starts_if_the_cache_cannot_be_written(alone, tmp_path):
    (tmp_path / "a file").touch()

    assert play(tmp_path / "a file") == alone

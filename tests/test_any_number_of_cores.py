"""Commands end on machines of any size, with the same results, and with no more workers than they can use."""

import os
import shutil
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

import numpy as np
import psutil
import pytest

from allocenv.evaluation.files.result_files import read_results
from allocenv.utils.processes.workers import THREAD_VARIABLES
from tests.support.paths import ROOT
from tests.support.training import assert_same_weights
from tests.support.waiting import HUNG

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(sys.platform != "linux" or not shutil.which("cc"), reason="needs Linux and a C compiler"),
]

EVALUATE = "evaluate vm --set n_pms=20 --set max_moves=10 --against greedy,look_ahead,exact --seconds 0.5 --limit 5"
TRAIN = "train voting --steps 16384 --set train.n_eval_episodes=16 --set train.figures=false"

# The main process starts the library's threads before any worker exists, so a fork would wait for them forever.
THREADED_PROBLEM = """
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
import allocenv
from tests.support.machines import Machines

LIBRARY = ThreadPoolExecutor(2)

@dataclass(frozen=True)
class Threaded(Machines):
    def view(self, state):
        return LIBRARY.submit(super().view, state).result()

allocenv.register(allocenv.ProblemSpec(Threaded, rules={"fastest": lambda state, view: -state.times}))
"""

SCRIPT = """
import os, pathlib
from dataclasses import dataclass
import allocenv
from tests.support.machines import Machines

@dataclass(frozen=True)
class Mine(Machines):
    def decide(self, state, job, machine):
        pathlib.Path(f"{os.getpid()}.pid").touch()
        return super().decide(state, job, machine)

allocenv.register(allocenv.ProblemSpec(Mine, rules={"fastest": lambda state, view: -state.times}))

def first_legal(obs):
    return obs["action_mask"].argmax()

for processes in (None, 2):
    overrides = {"train.total_steps": 64, "train.n_envs": 2, "train.n_eval_episodes": 4, "train.figures": False}
    run = allocenv.train("__main__:Mine", overrides=overrides, out=f"runs-{processes}", processes=processes)
    results = allocenv.evaluate(Mine(), {"run": run, "first": first_legal}, limit=4, processes=processes)
    print([(row.method, row.objective) for row in results.rows], (run / "results.json").read_text().count("fastest"))
    print(len(list(pathlib.Path().glob("*.pid"))) > 1)
"""


@pytest.fixture(autouse=True)
def _as_a_user(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(ROOT), prepend=os.pathsep)
    for name in THREAD_VARIABLES:
        monkeypatch.delenv(name, raising=False)


def run_on(n_cores, command):
    """Run a command of allocenv to its end, and return the most workers that it has had at once."""
    process = psutil.Popen([ROOT / ".ci/cores", str(n_cores), sys.executable, "-m", "allocenv", *command.split()])
    deadline = time.monotonic() + HUNG
    n_workers = 0

    while process.poll() is None:
        with suppress(psutil.Error):  # a process has just ended
            children = process.children(recursive=True)
            # A set, because a program that a worker starts has that worker's command line for a moment.
            command_lines = {" ".join(child.cmdline()) for child in children}
            n_workers = max(n_workers, sum("LokyProcess" in line for line in command_lines))
            if time.monotonic() > deadline or psutil.virtual_memory().percent > 95:
                for child in children:
                    child.kill()
        time.sleep(0.1)

    assert process.returncode == 0
    return n_workers


def objectives_in(folder):
    return [(row.method, row.instance, row.objective) for row in read_results(Path(folder)).rows]


@pytest.mark.parametrize("n_cores", [4, 32])
def test_an_exact_solver_ends_in_workers_with_the_results_of_one_core(n_cores):
    assert run_on(1, f"{EVALUATE} --out one") == 0
    assert run_on(n_cores, f"{EVALUATE} --out default") < min(n_cores, 15)  # three methods on five instances
    assert run_on(n_cores, f"{EVALUATE} --out asked --processes 2") == 2

    assert objectives_in("one") == objectives_in("default") == objectives_in("asked")


def test_a_users_problem_may_keep_threads():
    Path("threaded.py").write_text(THREADED_PROBLEM)

    assert run_on(4, "train threaded:Threaded --steps 64 --set train.n_envs=2 --set train.figures=false") > 0
    assert run_on(4, "evaluate runs --limit 4 --processes 2 --out results") == 2
    assert "fastest" in next(Path("runs").rglob("results.json")).read_text()


def test_a_script_uses_one_process_unless_asked_and_its_classes_work_in_several():
    Path("script.py").write_text(SCRIPT)

    output = subprocess.check_output([ROOT / ".ci/cores", "4", sys.executable, "script.py"], text=True, timeout=HUNG)

    validation, alone, has_workers_unasked, same_validation, together, has_workers = output.splitlines()
    assert (has_workers_unasked, has_workers) == ("False", "True")
    assert (validation, alone) == (same_validation, together)
    assert "fastest" in together


def test_seeds_have_the_same_weights_on_any_machine():
    n_workers = {n_cores: run_on(n_cores, f"{TRAIN} --seeds 3 --out {n_cores}") for n_cores in (1, 4, 32)}

    assert n_workers[1] == 0
    assert 3 <= n_workers[4] <= 4  # a run may validate on a spare core
    assert 3 <= n_workers[32] <= 6
    for n_cores in (4, 32):
        for seed in range(3):
            (run,) = Path("1").glob(f"voting/two_stage/*-seed{seed}")
            assert_same_weights(run, str(n_cores) / run.relative_to("1"))


def test_the_benchmark_has_a_worker_for_each_run_and_the_same_scores():
    command = "benchmark two_stage random --tasks budget,voting --quick"

    assert [run_on(n_cores, f"{command} --out {n_cores}") for n_cores in (1, 32)] == [0, 4]
    np.testing.assert_equal(dict(np.load("1/quick/scores.npz")), dict(np.load("32/quick/scores.npz")))


def test_a_search_for_hyperparameters_ends():
    small = "--set n_pms=10 --set max_moves=4 --set train.total_steps=512 --set train.n_eval_episodes=2"

    assert run_on(32, f"tune vm --trials 2 {small}") == 0


def test_a_large_cluster_is_planned_with_fewer_workers_than_parts():
    run_on(1, "data generate vm --out cluster.json --machines 2000")

    assert 0 < run_on(32, "plan vm --input cluster.json --max-moves 400 --seconds 10 --out plan") < 8
    assert Path("plan/plan.json").is_file()

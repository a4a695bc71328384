"""A script that imports allocenv and trains keeps its own state, and its workers know what it has defined."""

import os
import subprocess
import sys

import pytest

from tests.support.paths import ROOT

LAZY_HOST = """
import importlib.util, sys

spec = importlib.util.find_spec("backend")
spec.loader = importlib.util.LazyLoader(spec.loader)
sys.modules["backend"] = importlib.util.module_from_spec(spec)
spec.loader.exec_module(sys.modules["backend"])

from allocenv.utils.code.edited_modules import edited_modules

assert edited_modules() == []
own_finders = {finder.__module__ for finder in sys.meta_path if finder.__module__.startswith("allocenv")}
assert own_finders <= {"allocenv.missing_link"}
"""

TRAINING_HOST = """
import random, signal, sys
import allocenv, numpy as np, torch
import rich.style  # it draws a number when it is first imported, whoever imports it
from tests.support.machines import Machines, fastest

class Mine(Machines):
    pass

def state():
    generators = random.getstate(), np.random.get_state()[1].tolist(), torch.get_rng_state().tolist()
    return generators, torch.get_num_threads(), signal.getsignal(signal.SIGINT)

allocenv.register(allocenv.ProblemSpec(Mine, rules={"mine": fastest}, n_validation_instances=5))
torch.set_num_threads(2)
before = state()

brief = {"train.total_steps": 1, "train.figures": False}
alone, in_workers = (allocenv.train("__main__:Mine", overrides=brief, processes=n, out=f"runs{n}") for n in (1, 2))

assert state() == before
assert "torch._dynamo" not in sys.modules
assert [run.validation for run in alone.runs] == [run.validation for run in in_workers.runs]
assert {(run.validation.heuristic, run.n_ranked_on) for run in in_workers.runs} == {("mine", 5)}
assert in_workers.verdict is not None
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    "script",
    [LAZY_HOST, pytest.param(TRAINING_HOST, marks=pytest.mark.long)],
    ids=["lazy", "training"],
)
def test_the_script_passes_its_own_assertions(script, tmp_path):
    (tmp_path / "backend.py").write_text("raise ImportError('the lazy module was run')")
    variables = os.environ | {"PYTHONPATH": str(ROOT)}

    process = subprocess.run([sys.executable, "-c", script], cwd=tmp_path, env=variables, capture_output=True)

    assert process.returncode == 0, process.stderr.decode(errors="replace")

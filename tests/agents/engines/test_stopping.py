"""The scheduler alone stops trainings and clears their folders."""

import shutil
import signal
from pathlib import Path

import pytest

from allocenv.agents.cma_es.agent import CmaEsAgent
from allocenv.agents.engines.rivals import Rivals
from allocenv.agents.files.runs import find_runs
from tests.support.shop import BRIEFLY, SHOP, train

pytestmark = pytest.mark.slow

COMMAND = ("train", f"{SHOP}/cma_es", "--seeds", 2, *BRIEFLY)


def interrupt_in(monkeypatch, owner, name):
    method = getattr(owner, name)

    def interrupted(*arguments):
        signal.raise_signal(signal.SIGINT)
        return method(*arguments)

    monkeypatch.setattr(owner, name, interrupted)


def run_names():
    return [run.name for run in find_runs(Path("runs"))]


@pytest.mark.parametrize(
    "moment", [(CmaEsAgent, "_find_simpler_weights"), (Rivals, "trained_run")], ids=["last iteration", "after it"]
)
def test_no_training_starts_after_an_interrupt_at_the_end_of_another(moment, cli, monkeypatch):
    interrupt_in(monkeypatch, *moment)

    status, _, _ = cli(*COMMAND)

    assert status == 130
    assert run_names() == ["cma_es-seed0"]


def test_an_interrupted_restart_leaves_no_old_run_to_pass_for_a_new_one(cli, monkeypatch):
    cli(*COMMAND)
    interrupt_in(monkeypatch, CmaEsAgent, "run_iteration")

    _, out, _ = cli(*COMMAND, "--no-resume")

    assert "without --no-resume" in out
    assert run_names() == ["cma_es-seed0"]


def test_the_advice_on_one_refused_run_spares_the_others(cli):
    train(seed=0)
    refused = train(overrides={"agent_params.step_size": 2.0, "name": "cma_es"}, seed=1)

    _, _, err = cli(*COMMAND)
    shutil.rmtree(refused)

    assert f"delete the folder {refused}," in err
    assert "--no-resume" not in err
    assert cli(*COMMAND)[0] == 0


def test_the_suggested_report_leaves_out_older_runs(succeeds):
    train(seed=7)

    arguments = succeeds(*COMMAND).partition("allocenv compare ")[2].split()

    assert "cma_es (2 seeds" in succeeds("compare", *arguments)

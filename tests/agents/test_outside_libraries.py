"""What Stable-Baselines3's callbacks, TensorBoard and ONNX Runtime get from us."""

import os
import re
from pathlib import Path

import pytest
from stable_baselines3.common.callbacks import EvalCallback

import allocenv
from allocenv.agents.loading import onnx_file
from allocenv.agents.training.event_file import read_scalars
from allocenv.agents.training.tensorboard import TENSORBOARD_URL
from tests.support.paths import DOCS
from tests.support.training import SHORT_TRAINING, SMALL_PARAMS


@pytest.mark.slow
def test_a_callbacks_curves_count_decisions(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    callback = EvalCallback(allocenv.make_sb3("vm", 2, **SMALL_PARAMS["vm"]), eval_freq=8, n_eval_episodes=2, verbose=0)

    run = allocenv.train("vm/ppo", overrides=SHORT_TRAINING | SMALL_PARAMS["vm"], callback=callback, progress=False)

    # Its curves have a point every 8 steps of 2 environments, with 2 steps to a decision.
    steps = {event.step for event in read_scalars(Path(run), "eval/vm") if event.step}
    assert steps == {8, 16}


def test_terminals_can_link_the_whole_address_of_tensorboard():
    assert re.fullmatch(r"[\w:/?=&%.~*()-]+\w", TENSORBOARD_URL)  # RFC 3986 allows all of these


@pytest.mark.posix("the slashes in the names of runs")
def test_the_demo_prints_that_address():
    assert TENSORBOARD_URL in (DOCS.parent / "Makefile").read_text()


@pytest.mark.parametrize(("users_value", "expected"), [(None, "1"), ("0", "0")])
def test_the_telemetry_of_onnx_runtime_is_off_before_its_import(monkeypatch, tmp_path, users_value, expected):
    """Its Privacy.md names this variable."""
    monkeypatch.setattr(os, "environ", {} if users_value is None else {"ORT_DISABLE_TELEMETRY": users_value})

    def stop(module, **_):
        raise ImportError(os.environ.get("ORT_DISABLE_TELEMETRY"))

    monkeypatch.setattr(onnx_file, "require", stop)
    with pytest.raises(ImportError, match=expected):
        onnx_file.export_onnx(None, tmp_path / "policy.onnx")

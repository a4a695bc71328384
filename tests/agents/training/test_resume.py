"""A run killed at any moment and resumed ends with the weights of the uninterrupted run, bit for bit."""

import itertools
import signal
import subprocess
import sys

import pytest

from allocenv.agents.config import RunConfig
from allocenv.agents.files.checkpoint import Checkpoints, read_checkpoint, read_header
from allocenv.agents.training.loop import QUIET, train
from allocenv.wrappers.sb3 import AllocVecEnv

pytestmark = pytest.mark.slow

TRAIN_AND_DIE = """
import os, signal, sys, warnings
warnings.simplefilter("error")
warnings.filterwarnings("ignore", category=DeprecationWarning, module="matplotlib")  # an old one, with a new pyparsing
from allocenv.agents.config import RunConfig
from allocenv.agents.files import checkpoint
from allocenv.agents.training.loop import QUIET, train
from allocenv.wrappers.sb3 import AllocVecEnv

def kill_at(owner, name, count):
    method = getattr(owner, name)
    calls = []
    def counted(*args, **kwargs):
        calls.append(1)
        if len(calls) == count:
            os.kill(os.getpid(), signal.SIGKILL)
        return method(*args, **kwargs)
    setattr(owner, name, counted)

moment, config, folder = sys.argv[1:]
if moment == "in a rollout":
    kill_at(AllocVecEnv, "step_wait", 8 * 4 + 3)  # the third step of the fifth iteration
else:
    kill_at(checkpoint, "rename", 3)  # the third checkpoint is on the disk, but not yet under its name
train(RunConfig.load(config), folder, display=QUIET)
"""


def last_checkpoint(run):
    return Checkpoints(run / "checkpoints").find("last")


def are_equal(first, second):
    """Return whether two nested training states are equal, apart from the wall times of their episodes."""
    if hasattr(first, "shape"):
        return first.shape == second.shape and bool((first == second).all())
    if isinstance(first, dict):
        keys = first.keys() - {"t"}  # SB3's name for an episode's wall time
        return first.keys() == second.keys() and all(are_equal(first[key], second[key]) for key in keys)
    if isinstance(first, list | tuple):
        return len(first) == len(second) and all(map(are_equal, first, second, strict=True))
    return first == second


def assert_same_training_state(first_run, second_run):
    assert are_equal(read_checkpoint(last_checkpoint(first_run)), read_checkpoint(last_checkpoint(second_run)))


@pytest.mark.parametrize(
    ("agent", "moment", "checkpoint_every", "saved_step"),
    [
        ("ppo", "in a rollout", 32, 64),
        ("ppo", "while a checkpoint is written", 32, 32),
        ("two_stage", "in a rollout", 32, 64),
    ],
)
@pytest.mark.posix("SIGKILL")
def test_a_run_resumes_exactly_after_sigkill(tiny_file, tmp_path, agent, moment, checkpoint_every, saved_step):
    file = tiny_file(agent, total_steps=112, checkpoint_every=checkpoint_every, learning_rate_decay=True)
    process = subprocess.run([sys.executable, "-c", TRAIN_AND_DIE, moment, file, tmp_path / "killed"], check=False)

    header = read_header(last_checkpoint(tmp_path / "killed"))
    assert process.returncode == -signal.SIGKILL
    assert header.step == saved_step

    train(RunConfig.load(file), tmp_path / "killed", display=QUIET)
    train(RunConfig.load(file), tmp_path / "uninterrupted", display=QUIET)

    assert_same_training_state(tmp_path / "killed", tmp_path / "uninterrupted")


@pytest.mark.parametrize(
    "agent",
    ["two_stage", "graph", "stable_baselines3:A2C", "maskable_ppo", "stable_baselines3:DQN", "sb3_contrib:QRDQN"],
)
def test_a_run_resumes_exactly_after_an_error_in_a_rollout(tiny, tmp_path, monkeypatch, agent):
    monkeypatch.setattr("allocenv.agents.engines.trainings.start_baselines", lambda *args: iter([]))
    config = tiny(agent)
    train(config, tmp_path / "uninterrupted", display=QUIET)

    step_wait = AllocVecEnv.step_wait
    call_numbers = itertools.count(1)

    def fail_once(env):
        if next(call_numbers) == 27:  # in the fourth iteration
            raise OSError("the disk is full")
        return step_wait(env)

    monkeypatch.setattr(AllocVecEnv, "step_wait", fail_once)
    with pytest.raises(OSError, match="full"):
        train(config, tmp_path / "resumed", display=QUIET)
    train(config, tmp_path / "resumed", display=QUIET)

    assert_same_training_state(tmp_path / "resumed", tmp_path / "uninterrupted")

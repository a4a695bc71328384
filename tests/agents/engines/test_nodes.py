"""Every command refuses a node that has another copy of the user's code."""

import os
import sys
from pathlib import Path

import pytest

from tests.support.two_raylets import two_raylets

pytest.importorskip("ray")
pytestmark = [pytest.mark.slow, pytest.mark.ray, pytest.mark.xdist_group("ray"), pytest.mark.filterwarnings("default")]

CODE = """
import allocenv

class Mine(allocenv.PROBLEMS["vm"]):
    def shape_reward(self, step):
        return {sign}step.reward

def act(obs):
    return obs["action_mask"].argmax()

def train(task, seed):
    return act
"""
CONFIG = """
problem = "copied:Mine"
agent = "ppo"
params = { n_pms = 3, max_moves = 4 }
train = { n_envs = 2, total_steps = 16, n_eval_episodes = 1, figures = false }
agent_params = { n_steps = 8, batch_size = 16 }
search = { "train.learning_rate" = { low = 1e-4, high = 1e-2 } }
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """A cluster whose nodes have the opposite reward."""
    folders = {sign: tmp_path_factory.mktemp("copy") for sign in "+-"}
    for sign, folder in folders.items():
        (folder / "copied.py").write_text(CODE.format(sign=sign))

    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(folders["+"])
        patch.setenv("PYTHONPATH", str(folders["-"]), prepend=os.pathsep)
        patch.setenv("RAY_worker_niceness", "0")  # otherwise workers starve on a busy machine
        ray_cluster = two_raylets()
        yield ray_cluster
        ray_cluster.shutdown()
    sys.modules.pop("copied", None)


@pytest.mark.parametrize(
    "command",
    [
        "train mine.toml --widen 2",
        "train mine.toml --seeds 2",
        "tune mine.toml --trials 1",
        "evaluate copied:Mine --limit 1 --against random",
        "evaluate vm --agent copied:act --limit 1 --against random",
        "benchmark copied:train --tasks budget --quick",
        "benchmark --agent copied:act --tasks budget --quick",
    ],
)
def test_a_node_with_another_copy_is_refused(cluster, cli, command):
    Path("mine.toml").write_text(CONFIG)

    status, _, err = cli(*command.split(), "--engine", "ray", "--address", cluster.address)

    assert status == 2
    assert "Unhandled error" not in err
    assert err.splitlines()[-1].startswith("Error: --engine ray: expected the same code on all nodes; ")
    assert err.endswith(" has another copy of copied.\n")

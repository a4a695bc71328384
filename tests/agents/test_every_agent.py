"""Every registered agent trains, saves, loads and is evaluated on a user's class, or refuses it in one line."""

import numpy as np
import pytest

import allocenv
from allocenv.agents.registry import AGENTS
from allocenv.examples.tardiness import Tardiness
from tests.support.training import SMALL_PARAMS

pytestmark = pytest.mark.slow

#: The agents that are made for one built-in problem.
SPECIALISTS = {
    "preassign": "task",
    "preassign_sac": "task",
    **dict.fromkeys(("sibyl", "harmonia", "page_value"), "storage"),
}

_ON_POLICY = {"train.n_envs": 2, "agent_params.n_steps": 16}
_MINIBATCHES = _ON_POLICY | {"agent_params.batch_size": 32}
_OFF_POLICY = {"train.n_envs": 2, "agent_params.learning_starts": 8}
#: Settings with which 64 steps include an update. A new agent needs an entry here or above.
SHORT_RUNS = {
    **dict.fromkeys(("two_stage", "maskable_ppo", "ppo", "trpo"), _MINIBATCHES),
    **dict.fromkeys(("dqn", "qrdqn"), _OFF_POLICY),
    "a2c": _ON_POLICY,
    "recurrent_ppo": _MINIBATCHES | {"agent_params.n_epochs": 1},
    "cma_es": {},
}


class AddedFeature:
    def extra_bin_features(self, obs, state):
        return {"negated": -obs["bins"][:, 0]}


class MyVM(AddedFeature, allocenv.PROBLEMS["vm"]):
    pass


class MyTask(AddedFeature, allocenv.PROBLEMS["task"]):
    pass


class MyStorage(AddedFeature, allocenv.PROBLEMS["storage"]):
    pass


SUBCLASSES = {"vm": MyVM, "task": MyTask, "storage": MyStorage}


def train_command(problem_class, params, agent):
    settings = {f"params.{name}": value for name, value in params.items()}
    settings |= {} if agent in SPECIALISTS else SHORT_RUNS[agent]
    settings |= {"name": "run", "train.n_eval_episodes": 2, "train.figures": "false"}

    options = [word for name, value in settings.items() for word in ("--set", f"{name}={value}")]
    return ["train", f"{problem_class.__module__}:{problem_class.__name__}/{agent}", "--steps", 64, *options]


@pytest.mark.parametrize("kind", ["own problem", "added feature"])
@pytest.mark.parametrize("agent", AGENTS)
def test_an_agent_works_on_a_users_class(succeeds, fails, tmp_path, agent, kind):
    base = SPECIALISTS.get(agent, "vm")
    problem_class, params = (Tardiness, {}) if kind == "own problem" else (SUBCLASSES[base], SMALL_PARAMS[base])
    command = train_command(problem_class, params, agent)

    if agent in SPECIALISTS:
        assert ("expected another agent" if kind == "own problem" else "would ignore") in fails(*command)
        return

    succeeds(*command)
    (config,) = tmp_path.rglob("config.toml")
    results = allocenv.evaluate(problem_class(**params), {agent: allocenv.load(config.parent)}, against=[], limit=2)
    assert all(np.size(results.plan(agent, label)) for label in results.labels)

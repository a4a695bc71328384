"""A user's problem that has a mistake, or that is edited between two commands, never gives a wrong result."""

import shutil
import sys
from pathlib import Path

import numpy as np
import pytest

import allocenv
from allocenv.agents.config import RunConfig
from allocenv.agents.training.run_dir import read_baselines
from allocenv.core import Observation
from allocenv.core.solving.compiled import LiveObservation
from allocenv.core.solving.rollout import rollout
from tests.data.cases.rl import knap
from tests.support.training import untrained_agent

TINY = {"params.n_items": 6, "train.n_envs": 2, "train.total_steps": 16, "agent_params.n_steps": 8}
TINY |= {"agent_params.batch_size": 16, "train.n_eval_episodes": 2, "train.figures": "false"}
TRAIN = ("train", "--no-progress", *(f"--set={key}={value}" for key, value in TINY.items()))

#: The message for each class of `mistakes.py`
MISTAKES = {
    "ForgotReset": "reset_row: it leaves values of the previous episode in `packed`",
    "ForgotSlotMask": "observe: no slot is legal in `slot_mask` at the start",
    "LooseSlotMask": "observe: `slot_mask` offers slot",
    "NanFeature": "observe: it writes NaN in `slots[:, 2]`",
}


@pytest.fixture(autouse=True)
def _own_files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(str(tmp_path))
    monkeypatch.setattr("sys.dont_write_bytecode", True)

    for name in ("knap.py", "mistakes.py"):
        shutil.copyfile(Path(knap.__file__).with_name(name), name)
    yield
    sys.modules.pop("knap", None)
    sys.modules.pop("mistakes", None)


def edit(old, new):
    """Edit the problem's file. The next command imports it again, as a new process would."""
    code = Path("knap.py").read_text()
    assert old in code
    Path("knap.py").write_text(code.replace(old, new))
    del sys.modules["knap"]


# The checker


@pytest.mark.parametrize("name", MISTAKES)
@pytest.mark.parametrize("command", ["check mistakes:{}", "train mistakes:{}/two_stage"])
def test_a_mistake_is_named_before_anything_is_written(command, name, fails):
    assert f"{name}.{MISTAKES[name]}" in fails(*command.format(name).split())


@pytest.mark.slow
def test_check_takes_parameters_in_both_spellings(succeeds):
    # A single item always fits, so the loose mask is right.
    out = succeeds("check", "mistakes:LooseSlotMask", "--set", "params.n_items=1", "--set", "n_bags=1")

    assert "no errors found" in out


# Edits


@pytest.mark.slow
def test_an_edit_refuses_a_resume_and_renews_the_baselines(succeeds, cli):
    succeeds(*TRAIN, "knap:Knap/two_stage")
    (run,) = (file.parent for file in Path("runs").rglob("run.json"))
    old_baselines = read_baselines(run)

    edit("import numpy as np", "import numpy as np  # a comment")
    succeeds(*TRAIN, "knap:Knap/two_stage")

    edit("-float(state.value", "-float(state.weight")
    status, _, error = cli(*TRAIN, "knap:Knap/two_stage")
    assert status == 2
    assert "the code of knap:Knap has changed" in error
    assert "--no-resume" in error
    assert "has changed since its run began" in succeeds("evaluate", run, "--limit", 1, "--against", "first_fit")

    succeeds(*TRAIN, "knap:Knap/two_stage", "--no-resume")
    succeeds(*TRAIN, "knap:Knap/two_stage", "--out", "fresh")
    (fresh_run,) = (file.parent for file in Path("fresh").rglob("run.json"))
    assert read_baselines(run) == read_baselines(fresh_run) != old_baselines


@pytest.mark.slow
def test_an_edit_renews_an_evaluation():
    def objective(out):
        (row,) = allocenv.evaluate("knap:Knap", against="first_fit", limit=1, out=out).rows
        return row.objective

    old_objective = objective("out")
    edit("-float(state.value", "-float(state.weight")
    shutil.rmtree("out")

    assert objective("out") == objective("fresh") != old_objective


# A NaN that the checker has not met


class LateNan(knap.Knap):
    """After its second step, an episode has a NaN in the last column of one array."""

    array = ""

    def observe(self, state, out, lo, hi):
        super().observe(state, out, lo, hi)
        if self.array != "placements":
            getattr(out, self.array)[lo:hi][state.steps[lo:hi] >= 2, ..., -1] = np.nan

    def placement_features(self, state, slots, out, lo, hi):
        if self.array == "placements":
            out[lo:hi][state.steps[lo:hi] >= 2] = np.nan


class TorchNetwork(allocenv.TwoStageNetwork):
    """A subclass that acts in torch instead of kernels."""

    has_fast_forms = False


COLUMNS = {"slots": r"slots\[:, 2\]", "bins": r"bins\[:, 0\]", "context": r"context\[0\]", "placements": "placements"}


def agent_for(name, network="tree"):
    agent_params = {"network": network} if name == "two_stage" else {}
    tables = {"problem": "knap:Knap", "agent": name, "train": {"n_envs": 4}, "agent_params": agent_params}
    return untrained_agent(RunConfig.load(tables))


@pytest.mark.parametrize(
    "agent_name", ["two_stage", "two_stage in torch", "two_stage graph", "maskable_ppo", "stable_baselines3:DQN"]
)
def test_a_late_nan_never_becomes_an_action(agent_name, monkeypatch):
    agent = agent_for(agent_name.split()[0], "graph" if "graph" in agent_name else "tree")
    if "torch" in agent_name:
        agent.network.__class__ = TorchNetwork
    problem = LateNan()
    instance = problem.sample_instance(np.random.default_rng(0))

    for array, column in COLUMNS.items():
        monkeypatch.setattr(LateNan, "array", array)
        with pytest.raises(allocenv.UserError, match=f"NaN in `{column}"):
            rollout(problem, [instance], agent.policy())

        agent.env.batch.problem = problem
        agent.env.batch.reset()
        vars(agent.env).pop("graph", None)
        with pytest.raises(allocenv.UserError, match=f"NaN in `{column}"):
            agent.run_iteration()


def test_a_late_nan_never_reaches_a_function(monkeypatch):
    monkeypatch.setattr(LateNan, "array", "slots")
    problem = LateNan()
    agent = allocenv.load(knap.density)

    with pytest.raises(allocenv.UserError, match="NaN in `slots"):
        rollout(problem, problem.validation_instances(1), agent.policy(problem))

    obs, _ = allocenv.make(problem).reset(seed=0)
    obs["context"][0] = np.nan
    with pytest.raises(allocenv.UserError, match="NaN in `context"):
        agent.predict(obs)


def test_weights_that_are_nan_never_give_an_action():
    agent = agent_for("two_stage")
    agent.network.slot_out.bias.data[:] = np.nan

    with pytest.raises(FloatingPointError, match="training has diverged"):
        agent.run_iteration()


def test_a_nan_reward_never_reaches_the_weights(monkeypatch):
    agent = agent_for("two_stage")
    monkeypatch.setattr(type(agent.problem), "cost", lambda self, state, row: np.nan)

    with pytest.raises(allocenv.UserError, match="Expected finite rewards, got nan"):
        agent.run_iteration()


@pytest.mark.parametrize("agent_name", ["two_stage", "maskable_ppo"])
def test_a_compiled_network_refuses_exactly_the_features_that_are_not_finite(agent_name):
    agent = untrained_agent(RunConfig.load({"problem": "budget", "agent": agent_name}))
    sizes = agent.problem.sizes
    masks = np.ones((sizes.slots, sizes.placements), bool)
    pair_features = np.zeros((*masks.shape, sizes.placement_features), np.float32)
    live = LiveObservation(Observation.zeros(1, sizes), masks, pair_features)
    choose = agent.policy().compiled_network(sizes).chooser(live)

    for name, features in zip(COLUMNS, (*live.obs[:3], live.placement_features), strict=True):
        for value in (np.nan, -np.inf):
            features.flat[-1] = value
            with pytest.raises(allocenv.UserError, match=rf"in `{name}\[.*{features.shape[-1] - 1}\]"):
                choose()

        features.flat[-1] = 1e30
        choose()

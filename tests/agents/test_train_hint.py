"""The commands that `allocenv train` suggests keep all that the user has set."""

import shlex
import shutil
from pathlib import Path

import pytest

from allocenv.agents.config import RunConfig
from allocenv.agents.config.commands import train_command
from allocenv.agents.data.training_data import DataHistory, RunData
from allocenv.agents.engines.rivals import TrainedRun
from allocenv.agents.engines.trainings import Training
from allocenv.agents.files.runs import find_runs
from allocenv.agents.training.preflight import Checked
from allocenv.agents.training.summary import ValidationSummary
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.evaluation.files.result_files import read_results
from allocenv.evaluation.inputs.from_runs import evaluation_params
from allocenv.problems.storage.instances.sources import find_trace
from allocenv.problems.storage.readers.write import write_trace
from tests.support.machines import MACHINES
from tests.support.paths import DATA

HINT = "Next: allocenv "
QUICK_EVALUATION = ("--limit", 1, "--against", "random", "--out", "out")


def suggested_arguments(train_output):
    return shlex.split(train_output.partition(HINT)[2])


def params_of(run):
    (folder,) = find_runs(Path(run))
    config = RunConfig.of_run(folder)
    return evaluation_params(config, RunData.plan(config, DataHistory()))


@pytest.fixture
def hint_for(succeeds, monkeypatch):
    """A function that returns the suggested arguments after `train`, which here only writes the run's config."""

    def write_config(training, engine, stop_requested):
        training.folder.mkdir(parents=True)
        (training.folder / "config.toml").write_text(training.config.to_toml())
        (training.folder / "checkpoints").mkdir()
        return TrainedRun(
            training.folder,
            training.config,
            training.checked.data,
            training.config.problem,
            ObjectiveLabel(),
            ValidationSummary(),
        )

    monkeypatch.setattr(Training, "run", write_config)
    monkeypatch.setattr(
        "allocenv.agents.engines.planning.dry_run",
        lambda config, *_: Checked(None, RunData.plan(config, DataHistory())),
    )
    return lambda *arguments: suggested_arguments(succeeds("train", *arguments, "--no-progress"))


@pytest.mark.slow
def test_the_suggested_command_evaluates_the_run_with_its_parameters(succeeds, tiny_file):
    out = succeeds("train", tiny_file(total_steps=16, n_eval_episodes=1), "--no-progress")

    succeeds(*suggested_arguments(out), *QUICK_EVALUATION)

    results = read_results(Path("out"))
    assert results.kinds["default"] == "yours"
    assert results.params == {"n_pms": "3", "max_moves": "4"}


@pytest.mark.parametrize("agent", ["two_stage", "maskable_ppo"])
def test_a_recommended_config_is_evaluated_on_the_default_problem(agent, hint_for):
    assert hint_for(f"vm/{agent}") == ["evaluate", "runs"]
    assert params_of(f"runs/vm/{agent}/{agent}-seed0") == {}


def test_several_problems_get_one_command(hint_for):
    assert hint_for("vm", "budget/two_stage,a2c") == ["evaluate", "runs"]


def test_a_parameter_that_the_user_sets_is_evaluated_even_if_the_config_trains_with_it_anyway(hint_for):
    n_pms = RunConfig.load("vm").train_params["n_pms"]
    _, run = hint_for("vm", "--set", f"params.n_pms={n_pms}")

    assert params_of(run) == {"n_pms": n_pms}


def test_several_seeds_are_evaluated_together_and_without_older_runs(hint_for):
    hint_for("budget")

    assert hint_for("vm", "--seeds", 2) == ["evaluate", "runs/vm/two_stage"]


def test_a_run_on_a_trace_is_evaluated_on_its_held_out_half(hint_for):
    write_trace(find_trace("phased").head(20_000), Path("my trace.csv"), "msr")

    _, run = hint_for("storage", "--set", "params.source=my trace.csv")

    assert params_of(run)["source"] == "my trace.csv"


def test_a_run_on_a_snapshot_is_evaluated_on_other_data(hint_for):
    shutil.copy(DATA / "vm" / "bytedance.json", "snapshot.json")

    arguments = hint_for("vm/maskable_ppo", "--set", "params.source=snapshot.json")

    assert arguments[2:] == ["--instances", "OTHER_DATA"]
    assert params_of(arguments[1]) == {}


def test_the_command_for_the_other_learner_keeps_the_data_the_seed_and_the_folder(hint_for):
    settings = {
        "params.source": "tests.support.machines:NAMED",
        "train_params.source": "tests.support.machines:nine_jobs",
        "train.total_steps": 700,
        "train.n_eval_episodes": 3,
    }
    config = RunConfig.load(MACHINES, settings | {"name": "mine", "train.n_envs": 8, "agent_params.gamma": 0.9}, seed=5)

    _, _, *arguments = shlex.split(train_command(config, config.folder("my runs"), agent="cma_es"))
    _, run, *options = hint_for(*arguments)

    assert options == ["--instances", "OTHER_DATA"]  # the listed instances have chosen the checkpoint
    assert run == "my runs"
    expected = RunConfig.load(f"{MACHINES}/cma_es", settings | {"name": "mine"}, seed=5)
    assert RunConfig.load(Path(run, "tests.support.machines.Machines/cma_es/mine-seed5/config.toml")) == expected

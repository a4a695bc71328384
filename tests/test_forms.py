"""A form such as `storage/migration` is a problem's name wherever one is expected."""

import shlex
from dataclasses import dataclass
from pathlib import Path

import pytest

import allocenv
from allocenv.agents.config import RunConfig
from allocenv.agents.config.commands import train_command
from allocenv.agents.config.several import configs_named
from allocenv.agents.training.event_file import read_scalars
from allocenv.evaluation.suite.tasks import choose_tasks
from allocenv.problems.storage.problem import Storage
from tests.support.training import SHORT_TRAINING, SMALL_PARAMS

MIGRATION = "storage/migration"
SHORT_TRACES = ("--set", "max_requests=400")


@dataclass(frozen=True)
class MyStorage(Storage):
    """A variant, which has the forms of its parent."""


def test_an_environment_is_made_by_the_name_of_its_form():
    assert allocenv.make(MIGRATION).problem == allocenv.make_problem(MIGRATION) == Storage(mode="migration")
    assert allocenv.make(MIGRATION).spec.id.startswith("allocenv/StorageMigration-")


@pytest.mark.parametrize("agent", ["two_stage", "maskable_ppo", "ppo", "dqn", "stable_baselines3:A2C"])
def test_any_agent_trains_on_a_form_in_the_folder_of_that_form(agent):
    config = RunConfig.load(f"{MIGRATION}/{agent}")
    name = agent.rpartition(":")[2]

    assert config.make_problem().mode == "migration"
    assert config.train_params == RunConfig.load(MIGRATION).train_params
    assert config.folder().as_posix() == f"runs/storage/migration/{name}/{name}-seed0"
    assert RunConfig.load(MIGRATION, {"agent": agent}) == config


def test_an_agent_gets_its_own_config_of_the_form():
    own_config = RunConfig.load("storage/migration_maskable_ppo")

    assert RunConfig.load(f"{MIGRATION}/maskable_ppo").recipe == own_config.recipe


def test_a_form_takes_several_agents():
    assert configs_named(f"{MIGRATION}/two_stage,ppo", {}, False) == [
        f"{MIGRATION}/two_stage",
        f"{MIGRATION}/ppo",
    ]


def test_a_config_may_name_a_form_as_its_problem():
    config = RunConfig.load({"problem": MIGRATION, "agent": "ppo"}, {"max_requests": 400})

    assert (config.problem, config.params) == ("storage", {"mode": "migration", "max_requests": 400})


def test_the_forms_of_a_variant_have_folders_of_their_own():
    config = RunConfig.load(f"{__name__}:MyStorage/migration/ppo")

    assert config.folder().as_posix() == f"runs/{__name__}.MyStorage/migration/ppo/ppo-seed0"


def test_the_command_that_repeats_a_training_names_the_form():
    config = RunConfig.load(MIGRATION)

    assert shlex.split(train_command(config, config.folder()))[2:] == [f"{MIGRATION}/two_stage", "--seed", "0"]


def test_the_benchmark_has_the_tasks_of_a_form():
    assert [task.name for task in choose_tasks(MIGRATION)] == ["storage-migration"]


@pytest.mark.parametrize("command", ["train", "evaluate", "check"])
def test_a_parameter_that_contradicts_the_name_is_refused(fails, command):
    assert "expected mode=migration, got placement" in fails(command, MIGRATION, "--set", "mode=placement")


def test_a_form_cannot_plan(fails):
    assert "one of vm, storage, " in fails("plan", MIGRATION)


def test_list_describes_the_problem_and_not_its_config(succeeds):
    assert "[agent_params]" not in succeeds("list", MIGRATION)


@pytest.mark.slow
def test_evaluate_takes_the_name_of_a_form(succeeds):
    out = succeeds("evaluate", MIGRATION, "--against", "no_prefetch", "--limit", 1, *SHORT_TRACES)

    assert f"{MIGRATION}: relative latency" in out
    assert "wear" in out


@pytest.mark.slow
def test_generated_data_suits_the_form(succeeds):
    succeeds("data", "generate", MIGRATION, "--requests", 400, "--out", "trace.csv")
    out = succeeds("data", "generate", MIGRATION, "--instances", "test", "--limit", 1, *SHORT_TRACES, "--out", "set")

    assert f"allocenv evaluate {MIGRATION} --instances" in out
    for instances in ("trace.csv", "./set"):
        assert "wear" in succeeds("evaluate", MIGRATION, "--instances", instances, "--against", "no_prefetch")


@pytest.mark.slow
def test_a_form_names_its_result_and_its_charts(tmp_path):
    overrides = SHORT_TRAINING | SMALL_PARAMS["storage"]
    result = allocenv.train(f"{MIGRATION}/ppo", overrides=overrides, out=tmp_path, progress=False)
    (name,) = result.problems

    assert name.startswith(f"{MIGRATION}-episode=60,")
    assert "mode" not in name
    assert Path(result).parent == tmp_path / MIGRATION / "ppo"
    assert read_scalars(Path(result), f"eval_objective/{name}/")

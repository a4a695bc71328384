"""An agent keeps the view of its training, whichever view the problem or a config has today."""

from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np
import pytest
from sb3_contrib import MaskablePPO

import allocenv
from allocenv.agents.base import build_for_acting
from allocenv.agents.config import RunConfig
from allocenv.agents.config.layers import ConfigLayers
from allocenv.agents.config.toml import format_toml
from allocenv.agents.engines.fine_tuning import adapt
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.agents.solvers.pretrained import pretrained_solvers
from allocenv.core.observation import FeatureNames, FeatureTable
from allocenv.core.solving.rollout import rollout
from allocenv.evaluation.inputs.setting import problem_for
from allocenv.problems.registry import PROBLEMS
from allocenv.problems.task.instances.files import read_instance
from allocenv.problems.task.problem import TaskAllocation
from allocenv.tools.registry import planners_params
from allocenv.utils.errors import UserError
from tests.problems.task.test_plain_rules import write_busy_day

TINY_CLUSTERS = {"n_pms": 6, "max_moves": 3, "objective": "empty"}


@dataclass(frozen=True)
class MyTask(TaskAllocation):
    pass


class MyStorage(PROBLEMS["storage"]):
    pass


@dataclass(frozen=True)
class Guarded(PROBLEMS["storage"]):
    guard: bool = True


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    (tmp_path / "days").mkdir()
    monkeypatch.chdir(tmp_path)


def store_run(config, is_old):
    """Write the files by which a folder counts as a run. Version 0.17 wrote a config without a format."""
    Path("run").mkdir()
    Path("run/config.toml").write_text(format_toml(config.to_dict()) if is_old else config.to_toml())
    Path("run/run.json").write_text("{}")
    return Path("run")


def adapted(name, overrides):
    return adapt(ConfigLayers.read(name, overrides), None, planners_params).config


@pytest.mark.parametrize("problem", ["task", f"{__name__}:MyTask"])
@pytest.mark.parametrize(("is_old", "view"), [(True, 1), (False, 2)])
def test_a_run_of_task_and_those_that_start_from_it_keep_its_view(problem, is_old, view):
    run = store_run(RunConfig.load(problem), is_old)

    assert RunConfig.of_run(run).make_problem().view == view
    assert RunConfig.load(run / "config.toml").make_problem().view == view
    assert adapted(problem, {"init": "run"}).make_problem().view == view
    assert adapted(problem, {"init": "run", "view": 2}).make_problem().view == 2


@pytest.mark.parametrize("problem", ["storage", "storage/migration", f"{__name__}:MyStorage"])
def test_a_removed_parameter_is_dropped_from_the_runs_of_a_subclass_too(problem):
    config = RunConfig.load(problem)
    run = store_run(replace(config, params={**config.params, "guard": False}), is_old=True)

    assert RunConfig.of_run(run) == config


def test_a_subclass_keeps_its_own_parameter_of_that_name():
    config = RunConfig.load(f"{__name__}:Guarded", {"guard": False})

    assert RunConfig.of_run(store_run(config, is_old=True)).params["guard"] is False


def test_a_handwritten_config_has_todays_view_and_a_copy_of_an_old_run_says_that_it_has_not(caplog):
    Path("mine.toml").write_text('problem = "task"\nagent = "two_stage"\ninherit = false\n')
    Path("copy.toml").write_text(format_toml(RunConfig.load("task").to_dict()))

    assert RunConfig.load("mine.toml").view == 2
    assert not caplog.text
    assert RunConfig.load("copy.toml").view == 1
    assert "keeps params.view=1" in caplog.text

    advised_line = caplog.text.partition("begin it with ")[2].partition(".")[0]
    Path("copy.toml").write_text(f"{advised_line}\n{Path('copy.toml').read_text()}")
    assert RunConfig.load("copy.toml").view == 2


@pytest.mark.parametrize("problem", ["vm", "budget/rounds", "allocenv.examples.bin_packing:BinPacking"])
def test_the_migration_leaves_other_problems_as_they_are(problem):
    config = RunConfig.load(problem)

    assert RunConfig.of_run(store_run(config, is_old=True)) == config


def test_an_older_agent_plays_in_its_view_wherever_it_is_used():
    pretrained = allocenv.load("task_two_stage")
    older = TrainedAgent(replace(pretrained.config, params={"view": 1}), pretrained.weights, "older")
    file = write_busy_day(0, n_entities=3)

    def cost(agent, view):
        problem = TaskAllocation(source=file, view=view)
        (episode,) = rollout(problem, [read_instance(file)], agent.policy(problem))
        return episode.cost

    assert cost(older, 1) == cost(older, 2) != cost(pretrained, 1) == cost(pretrained, 2)
    for agent, view in ((older, 1), (pretrained, 2)):
        assert agent.make_env(source=file).problem.view == view
        (row,) = allocenv.evaluate("task", agent, against=[], instances=file, progress=False).rows
        assert row.objective == pytest.approx(cost(agent, view))


@pytest.mark.parametrize("view", [1, 2])
def test_each_pretrained_vm_agent_plays_in_its_own_view(view):
    solvers = pretrained_solvers(allocenv.make_problem("vm", view=view))

    assert {name: solvers[name].interface["view"] for name in ("two_stage", "vmr2l", "general")} == {
        "two_stage": 1,
        "vmr2l": 1,
        "general": 2,
    }
    assert allocenv.load("vm_general").make_env().problem.view == 2


def test_init_takes_the_view_of_a_pretrained_agent():
    assert adapted("vm/empty", {"init": "vm_vmr2l"}).view == 1
    assert adapted("vm/vmr2l", {"init": "vm_general"}).view == 2


@pytest.mark.parametrize(("own_view", "other_view"), [(1, 2), (2, 1)])
def test_the_view_of_an_sb3_model_follows_from_its_columns(own_view, other_view):
    agent = allocenv.load(MaskablePPO("MultiInputPolicy", allocenv.make("vm", **TINY_CLUSTERS, view=own_view)))

    assert problem_for(agent, allocenv.make_problem("vm", **TINY_CLUSTERS, view=other_view)).view == own_view
    assert agent.make_env("vm", **TINY_CLUSTERS).problem.view == own_view


@pytest.mark.parametrize("name", PROBLEMS)
def test_every_problem_has_a_first_view_and_refuses_an_unknown_one(name):
    assert "view" in PROBLEMS[name].interface_params
    assert allocenv.make_problem(name, view=1).view == 1
    for view in (0, 99):
        with pytest.raises(UserError, match=f"Expected view 1.*, got {view}"):
            allocenv.make_problem(name, view=view)


def test_a_view_has_the_columns_up_to_its_number():
    table = FeatureTable()
    columns = [table.add("first"), table.add("second", view=2), table.add("third", "fourth", view=3)]
    names = FeatureNames(table.descriptions, ("bin",), (), ())

    assert columns == [0, 1, 2]
    assert [len(names.with_view_number(view).slots) for view in (1, 2, 3)] == [1, 2, 4]
    assert names.newest_view == 3
    with pytest.raises(ValueError, match="must precede"):
        table.add("fifth")


def test_the_default_environment_of_task_is_the_same_in_both_views():
    first, second = (allocenv.make("task", view=view).reset(seed=0)[0] for view in (1, 2))

    np.testing.assert_equal(first, second)


@pytest.mark.parametrize("view", [1, 2])
def test_a_run_that_starts_from_a_zip_file_keeps_its_view(view):
    MaskablePPO(allocenv.SetPolicy, allocenv.make("task", view=view)).save("model.zip")

    assert adapted("task/maskable_ppo", {"init": "model.zip"}).view == view
    assert adapted("task/maskable_ppo", {"init": "model.zip", "view": 3 - view}).view == 3 - view


@pytest.mark.parametrize("view", [1, 2])
def test_the_model_of_a_two_stage_run_keeps_its_view(view):
    config = RunConfig.load("task", {"view": view, "train.n_envs": 1})
    with closing(build_for_acting(config, config.make_problem())) as agent:
        loaded = allocenv.load(agent.model)

    assert loaded.view_number_for(TaskAllocation(view=3 - view)) == view
    assert loaded.make_env("task").problem.view == view


def test_the_model_of_a_two_stage_run_names_its_problem_when_it_gets_another():
    config = RunConfig.load("task", {"train.n_envs": 1})
    with closing(build_for_acting(config, config.make_problem())) as agent:
        loaded = allocenv.load(agent.model)

    with pytest.raises(allocenv.UserError, match=f"{loaded.name}: the agent expects .* trained on TaskAllocation"):
        loaded.predict(allocenv.make("budget").reset(seed=0)[0])

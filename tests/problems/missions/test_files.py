"""A user's mission files in `train`, `evaluate` and `plan missions --agent`."""

import json
import shutil

import numpy as np
import pytest
from typer.testing import CliRunner

import allocenv
from allocenv.cli.app import app
from allocenv.problems.missions.instances.example import example_mission
from allocenv.problems.missions.problem import Missions
from allocenv.problems.missions.readers.benchmarks import BENCHMARK_FILES, benchmark_missions
from allocenv.utils.errors import InputError
from tests.reference.mission_judge import Judge
from tests.support.paths import DATA

CASES = DATA / "cases" / "task"
N_EXAMPLES = 22  # more than a sampled test set has

SHORT_TRAINING = {"train.total_steps": 64, "train.n_envs": 8, "agent_params.n_steps": 16, "agent_params.batch_size": 32}


def write_example(path, seed=0):
    content = example_mission(np.random.default_rng(seed))
    path.write_text(json.dumps(content))
    return content


@pytest.fixture
def folder(tmp_path):
    """A folder with generated examples, missing routes, a mission without a feasible task, and a pair of tables."""
    folder = tmp_path / "missions"
    folder.mkdir()
    for seed in range(N_EXAMPLES):
        write_example(folder / f"day{seed}.json", seed)

    shutil.copy(CASES / "islands.json", folder)
    (folder / "too_long.json").write_text('{"horizon": 1, "entities": [{}], "tasks": [{"work": 2}]}')
    (folder / "monday_entities.csv").write_text("id,ability_gas,x,y\nann,1,0,0\nbob,1,0,0\n")
    (folder / "monday_tasks.csv").write_text("id,need_gas,x,y\nboiler,2,3,4\n")
    (folder / "notes.txt").write_text("exported on Friday")
    return folder


@pytest.mark.slow
def test_a_folder_trains_and_each_of_its_missions_is_evaluated_once(folder, tmp_path):
    overrides = SHORT_TRAINING | {"params.source": str(folder), "train.n_eval_episodes": 1}
    run = allocenv.train("missions", overrides=overrides, out=tmp_path / "runs", progress=False)
    results = allocenv.evaluate("missions", {"mine": run}, against="linear", instances=folder)

    labels = [row.instance for row in results.rows if row.method == "mine"]
    assert len(labels) == len(set(labels)) == N_EXAMPLES + 3
    assert all(row.legal for row in results.rows)
    assert results.warnings["mine"] == "TRAINED ON THESE INSTANCES"


def test_validation_uses_distinct_missions_of_a_folder(folder):
    problem = Missions(source=str(folder))

    assert problem.validation_instances(128) == list(problem.missions)
    assert len(set(problem.validation_instances(5))) == 5


def test_parameters_override_the_settings_of_the_files(folder):
    (folder / "monday_tasks.csv").rename(folder / "jobs.csv")
    tables = {"source": str(folder / "monday_entities.csv"), "task_table": str(folder / "jobs.csv")}
    (mission,) = Missions(**tables, horizon="08:00", speed=0.5, return_home=True, objective="travel").missions

    assert mission.routing.latest_end.tolist() == [480.0]
    assert mission.routing.return_times.tolist() == [[10.0], [10.0]]
    assert mission.routing.objective == "travel"


def test_an_unknown_constraint_is_refused_unless_it_is_carried():
    source = str(CASES / "delay.json")
    with pytest.raises(InputError, match=r"delay\.json.*min_delay"):
        _ = Missions(source=source).missions

    assert len(Missions(source=source, carry=("min_delay",)).missions) == 1


@pytest.mark.parametrize(
    ("file_name", "message"), [("jobs.csv", "found 'jobs.csv', expected pairs"), ("notes.md", "has no data files")]
)
def test_a_folder_without_whole_missions_is_refused(file_name, message, tmp_path):
    (tmp_path / file_name).write_text("id\n")
    with pytest.raises(InputError, match=message):
        _ = Missions(source=str(tmp_path)).missions


@pytest.mark.parametrize(
    ("params", "message"),
    [
        ({"preset": "rbf"}, "a preset among mixed"),
        ({"n_tasks": (5, 2)}, "n_tasks with 1 <= low <= high"),
        ({"horizon": 480}, "no horizon with source=generated"),
        ({"source": "day.json", "n_tasks": 5}, "no n_tasks with source=day.json"),
        ({"source": "day.json", "objective": "cost"}, "an objective among"),
        ({"source": "day.json", "horizon": "noon"}, "horizon: found 'noon'"),
    ],
)
def test_bad_parameters_are_refused(params, message):
    with pytest.raises(ValueError, match=message):
        Missions(**params)


def test_a_damaged_benchmark_file_is_reported(tmp_path, monkeypatch):
    monkeypatch.setenv("ALLOCENV_DATA", str(tmp_path))
    path = tmp_path / BENCHMARK_FILES["dcmrta"]
    path.parent.mkdir()
    path.write_text('[{"n_agents": 2, "depot": [0, 0], "task_req": [1], "task_xy": [[0, null]], "task_time": [1]}]')

    with pytest.raises(InputError, match=r"record 0: .*task_xy"):
        benchmark_missions("dcmrta")


def plan(tmp_path, *options):
    arguments = ["plan", "missions", "--input", tmp_path / "day.json", "--seconds", "0.1", "--out", tmp_path, *options]
    return CliRunner().invoke(app, list(map(str, arguments)))


def test_an_agent_makes_the_first_schedule_of_a_plan(tmp_path, monkeypatch):
    monkeypatch.setattr("allocenv.tools.missions.pipeline.to_png", lambda figure: b"")  # saves time
    content = write_example(tmp_path / "day.json")
    result = plan(tmp_path, "--agent", "missions_two_stage")

    assert result.exit_code == 0, result.output
    assert "missions_two_stage" in result.output
    assert Judge(content).faults(json.loads((tmp_path / "plan.json").read_text())) == []


def test_a_long_list_of_unserved_tasks_ends_with_their_number(tmp_path):
    tasks = [{"id": f"far {index}", "x": 100, "deadline": 1} for index in range(40)]
    (tmp_path / "day.json").write_text(json.dumps({"entities": [{"id": "Ana", "x": 0}], "tasks": tasks}))
    result = plan(tmp_path)

    assert result.exit_code == 0, result.output
    assert result.output.count("  not served: far ") == 30
    assert "and 10 more that are not served: see plan.json" in result.output


def last_action(obs):
    return len(obs["action_mask"]) - 1


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (["--agent", "task_two_stage"], "found 'task', expected 'missions'"),
        (["--agent", "missions_two_stage", "--preset", "rbf"], "--preset: expected one of dcmrta, heteromrta"),
        (
            ["--agent", "missions_two_stage", "--current", "plan.json", "--now", "9"],
            "cannot be combined with --current",
        ),
        (["--agent", "tests.problems.missions.test_files:last_action"], "expected a valid plan, but action 1"),
    ],
)
def test_an_agent_that_cannot_plan_is_refused(options, message, tmp_path):
    write_example(tmp_path / "day.json")
    result = plan(tmp_path, *options)

    assert result.exit_code != 0
    assert message in f"{result.output} {result.exception}"
    assert not (tmp_path / "plan.json").exists()

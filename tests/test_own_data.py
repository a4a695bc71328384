"""`train --input` on a user's files: what it holds out, what it starts from, and what a run remembers of them."""

import json
import os
import shutil
from pathlib import Path

import numpy as np
import pytest

import allocenv
from allocenv.agents.acting.training_data import overlap_note
from allocenv.agents.config import RunConfig
from allocenv.agents.engines.fine_tuning import adapt
from allocenv.checker.leakage import TRAINED_ON_THESE
from allocenv.core.instances.own_data import split_files
from allocenv.problems.budget.readers.history import read_history
from allocenv.problems.registry import REGISTRY
from tests.support.machines import Machines

pytestmark = pytest.mark.usefixtures("cli")

BRIEF = {
    "train": {"total_steps": 16, "n_envs": 4, "n_eval_episodes": 2, "eval_every": 9999, "figures": False},
    "agent_params": {"n_steps": 8, "batch_size": 16},
}


def write(path, lines):
    Path(path).parent.mkdir(exist_ok=True)
    Path(path).write_text("\n".join(lines) + "\n")
    return path


def write_days(folder="days", seeds=range(6)):
    for seed in seeds:
        places = np.random.default_rng(seed).integers(20, size=(6, 2)).tolist()
        tasks = [{"id": f"t{index}", "x": x, "y": y, "work": 5} for index, (x, y) in enumerate(places)]
        write(f"{folder}/{seed}.json", [json.dumps({"entities": [{"id": "a"}, {"id": "b"}], "tasks": tasks})])
    return folder


def write_clusters(folder="clusters"):
    Path(folder).mkdir()
    for seed in range(6):
        cores = np.random.default_rng(seed).choice([2, 4, 8], 18)
        vms = [f"v{vm},m{vm % 6},{n_cores},8" for vm, n_cores in enumerate(cores)]
        write(f"{folder}/{seed}/pms.csv", ["id,cpu,memory_gib", *(f"m{pm},28,128" for pm in range(6))])
        write(f"{folder}/{seed}/vms.csv", ["id,pm,cpu,memory_gib", *vms])
    return folder


def write_samples(path="samples.csv", model="m"):
    lines = [f"What is {number} squared?,{model},7,True,{100 + number}" for number in range(12)]
    return write(path, ["question,model,answer,correct,tokens", *lines * 2])


def write_log(path="log.csv", header="prompt_id,correct,rollouts"):
    return write(path, [header, *(f"p{prompt},{prompt % 9},8" for prompt in range(30))])


def write_trace(path="trace.csv", n_requests=2_000):
    pages = np.random.default_rng(0).integers(np.resize([200, 10**7, 10**7], n_requests))
    return write(
        path, [f"{128 * 10**15 + 50_000 * index},host,0,Read,{4096 * page},4096,0" for index, page in enumerate(pages)]
    )


WRITERS = {
    "vm": write_clusters,
    "storage": write_trace,
    "storage/migration": write_trace,
    "missions": write_days,
    "budget": write_log,
    "voting": write_samples,
}


def train(problem, settings=(), **options):
    return allocenv.train(problem, overrides=BRIEF | dict(settings), progress=False, **options)


def planned(source, settings=(), data=None, init=None):
    adapted = adapt(source, dict(settings), data, init)
    return RunConfig.load(source, adapted.overrides), " ".join(adapted.notes)


def warnings_on(problem, agent, instances):
    return allocenv.evaluate(problem, {"mine": agent}, instances=instances, against=[], limit=4).warnings


# The command


@pytest.mark.slow
@pytest.mark.parametrize("problem", [*REGISTRY, "storage/migration"])
def test_every_problem_is_fine_tuned_and_judged_on_data_that_it_has_not_seen(problem, succeeds):
    data = WRITERS[problem]() if problem in WRITERS else "stored"
    if problem not in WRITERS:
        succeeds("data", "generate", problem, "--instances", "validation", "--limit", 6, "--out", data)

    result = train(problem, input=data)

    (results,) = result.evaluations.values()
    assert result.best.config.init is not None
    assert {"pretrained", *results.rules} <= set(results.methods)
    assert not results.warnings
    assert not results.validated
    assert "\nUse " in repr(result)
    assert allocenv.evaluate(result, against=[]).fingerprints == results.fingerprints
    assert (result.verdict is None) == problem.startswith("storage")  # one trace gives no interval

    os.rename(data, "moved")
    agent = allocenv.load(result)
    agent.predict(agent.make_env().reset(seed=0)[0])


@pytest.mark.slow
def test_a_run_asks_for_its_moved_log_and_reads_it_with_the_same_columns(fails):
    log = write_log(header="question,solved,rollouts")
    result = train("budget", {"params.columns": "prompt_id=question,correct=solved"}, input=log)
    os.rename(log, "moved.csv")

    assert "trained on log.csv, which is not found" in fails("evaluate", os.fspath(result))
    assert allocenv.evaluate(result, instances="moved.csv", against=[], limit=2).name == "budget-source=moved.csv"


class OnlyRecorded(Machines):
    def sample_instance(self, rng):
        return allocenv.EpisodeProblem.sample_instance(self, rng)


@pytest.mark.slow
def test_a_users_problem_holds_out_files_too_and_is_evaluated_without_the_others():
    for number in range(3):
        write(f"jobs/{number}.txt", [f"{number + 1} 2", "3 4"])

    result = allocenv.train(
        f"{__name__}:OnlyRecorded/cma_es", input="jobs", overrides=["train.total_steps=1"], progress=False
    )

    assert [results.labels for results in result.evaluations.values()] == [["2"]]

    os.rename("jobs", "moved")
    assert not allocenv.evaluate(result, instances="moved/2.txt").warnings
    assert allocenv.evaluate(result, instances="moved/1.txt").warnings


def test_the_last_files_by_number_are_held_out():
    settings = split_files([f"day{number}" for number in range(12, 6, -1)]).settings

    assert settings == {
        "train_params.source": ["day7", "day8", "day9"],
        "params.source": ["day10"],
        "test_files": ["day11", "day12"],
    }


@pytest.mark.slow
def test_a_single_file_gets_no_verdict():
    file = f"{write_days()}/0.json"

    assert "Nothing can be held out" in planned("missions", data=file)[1]
    assert train("missions", input=file).verdict is None


@pytest.mark.parametrize(("source", "settings"), [("budget", {"agent_params.width": 8}), ("budget/a2c", {})])
def test_without_a_fitting_pretrained_agent_a_new_one_gets_the_whole_training(source, settings):
    config, notes = planned(source, settings, write_log())

    assert config.init is None
    assert config.train == RunConfig.load(source).train
    assert "a new one is trained" in notes


def test_init_lowers_the_learning_rate_unless_the_user_has_set_one():
    config, notes = planned("budget", init="budget_two_stage")
    stored_file = write("config.toml", [config.to_toml()])

    assert config.train.learning_rate == 0.002
    assert "lowered from 0.01 to 0.002" in notes
    assert planned(stored_file)[0] == config
    assert planned("budget", {"train.learning_rate": 0.01}, init="budget_two_stage")[0].train.learning_rate == 0.01


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("vm", "--input", "nowhere"), "no such file or folder"),
        (("vm", "--input", "clusters", "--set", "n_pms=500"), "n_pms=500 has no effect"),
        (("vm", "--set", "source=clusters", "--set", "n_pms=500"), "n_pms=500 has no effect"),
        (("vm", "--input", "clusters", "--set", "source=pods"), "set no source beside it"),
        (("missions", "--input", "days"), "9.json"),
        (("budget", "--input", "models.csv"), "keep only the lines of one model"),
        (("budget", "--columns", "prompt_id=uid"), "columns has no effect"),
    ],
)
def test_bad_input_gets_one_line_before_anything_is_written(arguments, message, fails):
    write_clusters()
    write(f"{write_days()}/9.json", ["{"])
    write("models.csv", ["prompt_id,model,correct,rollouts", "p,large,8,8", "p,small,0,8"])

    assert message in fails("train", *arguments)


# Traces


def test_placement_can_fill_the_fast_device_of_a_long_trace():
    problem = RunConfig.load("storage", {"source": write_trace(n_requests=100_000)}).make_problem()
    windows = [problem.sample_instance(np.random.default_rng(seed)) for seed in range(20)]

    n_touched = [len(np.unique(each.trace.part(each.begin - each.warm, each.end).page_accesses)) for each in windows]
    assert np.median(n_touched) > problem.system.compile(windows[0].trace).capacity[0]


def test_of_a_trace_with_many_pages_only_a_stated_part_is_read(monkeypatch):
    monkeypatch.setattr("allocenv.problems.storage.own_data.MAX_PAGES", 500)

    config, notes = planned("storage", data=write_trace())

    assert config.params["max_requests"] == 500
    assert "from 251 to 500. Only the first 500 requests are read" in notes
    assert planned("storage", {"max_requests": 1_500}, "trace.csv")[0].params["max_requests"] == 1_500


# What a run has seen


@pytest.mark.slow
def test_a_run_knows_its_files_after_they_have_moved_and_takes_no_later_one_for_them():
    run = train("missions", {"source": write_days(seeds=range(3))})
    os.renames("days/0.json", "moved/renamed.json")
    write_days(seeds=[7])

    assert run.verdict is None
    assert not warnings_on("missions", run, "days/7.json")

    shutil.rmtree("days")
    assert warnings_on("missions", run, "moved") == {"mine": TRAINED_ON_THESE}
    assert not allocenv.evaluate(run, instances=write_days("later", [8]), against=[]).warnings


@pytest.mark.slow
def test_a_run_knows_the_start_of_its_trace_in_another_file():
    run = train("storage", {"source": write_trace()})
    write("start.csv", Path("trace.csv").read_text().splitlines()[:800])
    os.rename("trace.csv", "whole.csv")

    assert warnings_on("storage", run, "start.csv") == {"mine": TRAINED_ON_THESE}
    assert not warnings_on("storage", run, "whole.csv")


@pytest.mark.slow
def test_exported_weights_know_their_questions_without_the_file(succeeds, monkeypatch):
    run = train("voting", {"source": write_samples()})
    succeeds("export", "weights", run, "--name", "mine", "--out", "sent")
    monkeypatch.chdir("sent")

    training_half = allocenv.make_problem("voting", source=write_samples("other.csv")).validation_instances(1)

    assert run.verdict is None
    assert warnings_on("voting", "mine.safetensors", training_half) == {"mine": TRAINED_ON_THESE}
    assert not warnings_on("voting", "mine.safetensors", "other.csv")


def test_validation_files_among_the_training_files_get_a_warning():
    settings = {"source": write_days("checks", [5, 6]), "train_params.source": write_days()}

    assert "1 of the 2 validation instances overlap" in overlap_note(RunConfig.load("missions", settings))


def test_a_question_has_one_key_whichever_file_holds_it():
    for model in ("small", "large"):
        write_samples(f"logs/{model}.csv", model)

    large, small = allocenv.make_problem("voting", source="logs").recordings

    assert large.question_keys.tolist() == small.question_keys.tolist()


# Rollout logs


@pytest.mark.parametrize("header", ["uid,correct,n", "uid,n_correct,rollouts"])
def test_all_commands_take_the_columns_that_an_error_suggests(header, fails, succeeds):
    log = write_log(header=header)

    columns = fails("train", "budget", "--input", log).partition("--columns ")[2].partition("?")[0].strip("'\"")

    assert read_history(log, columns).rollouts.sum() == 240
    assert planned("budget", {"columns": columns}, log)[0].init == "budget_two_stage"
    succeeds("evaluate", "budget", "--instances", log, "--columns", columns, "--against", "naive", "--limit", 1)

"""`train --input` on a user's files: what it holds out, what it starts from, and what a run remembers of them."""

import os
import re
import shutil
from itertools import product
from pathlib import Path

import numpy as np
import pytest

import allocenv
from allocenv.agents.config import RunConfig, format_assignments
from allocenv.agents.config.catalog import find_config
from allocenv.agents.config.layers import ConfigLayers
from allocenv.agents.config.resolving import read_config
from allocenv.agents.config.toml import format_toml
from allocenv.agents.engines.fine_tuning import adapt
from allocenv.checker.leakage import TRAINED_ON_THESE
from allocenv.core.instances.own_data import split_files
from allocenv.problems.budget.readers.history import read_history
from allocenv.problems.registry import REGISTRY
from allocenv.problems.storage.own_data import BLOCK_REQUESTS
from allocenv.tools.registry import planners_params
from allocenv.utils.hashing import fingerprint
from tests.support.machines import Machines
from tests.support.notes import words
from tests.support.own_inputs import (
    BRIEF,
    write,
    write_cluster,
    write_clusters,
    write_day,
    write_days,
    write_log,
    write_samples,
    write_trace,
)

pytestmark = pytest.mark.usefixtures("cli")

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
    overrides = dict(settings) | ({} if init is None else {"init": init})
    adapted = adapt(ConfigLayers.read(source, overrides), data, planners_params)
    return adapted.config, " ".join(adapted.notes)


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
    assert not any(results.exposures.values())
    advice = "this objective is a proxy" if problem == "budget" else r"(Use |too little data to decide: ).*(\d%|equal)"
    assert re.search(advice, repr(result))
    assert ("other disks" in repr(result)) == problem.startswith("storage")
    assert (results.folder / "results.json").is_file()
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
        f"{__name__}:OnlyRecorded/cma_es", input="jobs", overrides={"train.total_steps": 1}, progress=False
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
    assert "trains from scratch" in notes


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
        (("vm", "--input", "nowhere"), "nowhere: there is no such file in"),
        (("vm", "--input", "clusters", "--set", "n_pms=500"), "n_pms=500 has no effect"),
        (("vm", "--set", "source=clusters", "--set", "n_pms=500"), "n_pms=500 has no effect"),
        (("vm", "--input", "clusters", "--set", "source=pods"), "set no source beside it"),
        (("missions", "--input", "days"), "9.json"),
        (("budget", "--input", "models.csv"), "keep only the lines of one model"),
        (("budget", "--columns", "prompt_id=uid"), "columns has no effect"),
        (("budget", "--input", "single.csv"), "a single rollout"),
        (("missions", "--input", "days", "--columns", "x=lon"), "takes no --columns"),
    ],
)
def test_bad_input_gets_one_line_before_anything_is_written(arguments, message, fails):
    write_clusters()
    write(f"{write_days()}/9.json", ["{"])
    write("models.csv", ["prompt_id,model,correct,rollouts", "p,large,8,8", "p,small,0,8"])
    write("single.csv", ["prompt_id,reward", *(f"p{prompt},{prompt % 2}" for prompt in range(9))])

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
    assert "251 to 500 of trace.csv. Only the first 500 requests are read" in notes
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


@pytest.mark.slow
def test_validation_files_among_the_training_files_get_a_warning(caplog):
    train("missions", {"source": write_days("checks", [5, 6]), "train_params.source": write_days()})

    assert "1 of the 2 validation instances overlap" in caplog.text


@pytest.mark.parametrize("original", [0, 3, 4], ids=["training", "validation", "test"])
def test_a_test_file_that_repeats_another_is_refused(original, fails):
    shutil.copy(f"{write_days()}/{original}.json", "days/5.json")

    assert f"5.json: its data is also in {Path('days', str(original))}.json" in fails(
        "train", "missions", "--input", "days"
    )


@pytest.mark.slow
@pytest.mark.parametrize("problem", ["vm", "missions"])
def test_held_out_files_that_nearly_equal_the_training_files_get_a_caution(problem):
    cores = np.random.default_rng(0).choice([2, 4, 6], 18)
    for night in range(3):
        write_cluster(f"vm-nights/{night}", np.where(np.arange(18) == night, 1, cores))
        write_day(f"missions-nights/{night}.json", seed=0, first_work=1 + night)
    settings = {"max_moves": 2} if problem == "vm" else {}

    similar = train(problem, settings, input=f"{problem}-nights")
    different = train(problem, settings, input=WRITERS[problem](seeds=range(3)))

    assert "Caution: 1 of these instances overlap with a training file" in repr(similar)
    assert "overlap" not in repr(different)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("problem", "change"),
    [
        ("vm", lambda: write_cluster("clusters/0", [1] * 18)),  # a training file in a subfolder
        ("vm", lambda: write_cluster("clusters/3", [1] * 18)),  # the validation snapshot
        ("budget", lambda: write("log.csv", [*Path("log.csv").read_text().splitlines(), "new,7,8"])),
    ],
)
def test_a_run_does_not_resume_after_its_data_has_changed_and_both_remedies_work(problem, change):
    settings = {"max_moves": 2} if problem == "vm" else {"passes": 0.25}
    data = WRITERS[problem]()
    first = train(problem, settings, input=data)
    change()

    with pytest.raises(allocenv.UserError, match=r"\.csv has changed.* --set name=NAME.*--no-resume"):
        train(problem, settings, input=data)
    assert train(problem, settings | {"name": "other"}, input=data).best.folder != first.best.folder
    assert train(problem, settings, input=data, resume=False).best.folder == first.best.folder


@pytest.mark.slow
def test_a_log_that_is_overwritten_with_other_outcomes_cannot_replace_its_run():
    first = train("budget", {"passes": 0.25}, input=write_log())
    write("log.csv", Path("log.csv").read_text().replace(",8,8", ",7,8").splitlines())

    with pytest.raises(allocenv.UserError, match=r"holds a run on other data.* --set name=NAME"):
        train("budget", {"passes": 0.25}, input="log.csv", resume=False)
    assert train("budget", {"passes": 0.25, "name": "other"}, input="log.csv").best.folder != first.best.folder


def draw_stored_day(rng):
    return allocenv.make_problem("missions", source="days").sample_instance(rng)


@pytest.mark.slow
def test_a_later_round_remembers_the_instances_that_a_function_has_repeated():
    write_days("days", range(2))
    first = train("missions", {"source": f"{__name__}:draw_stored_day"})

    second = train("missions", input=write_days("later", range(2, 5)), init=first)

    assert warnings_on("missions", second, "days") == {"mine": TRAINED_ON_THESE}
    assert not warnings_on("missions", second, write_days("new", range(5, 7)))


@pytest.mark.slow
def test_a_second_round_is_compared_with_the_first_and_cannot_replace_it():
    first = train("missions", input=write_days("january", range(3)))

    second = train("missions", {"train.learning_rate": 1e-9}, input=write_days("february", range(3, 6)), init=first)

    assert "initial" in second.evaluations[second.best.problem].kinds.values()
    assert "The new agent is equal to " in repr(second)
    with pytest.raises(allocenv.UserError, match="would replace the one that it starts from"):
        train("missions", {"name": Path(first).name}, input="january", init=first, resume=False)


@pytest.mark.slow
@pytest.mark.parametrize("has_verdict", [False, True])
def test_a_run_says_once_that_it_has_kept_its_initial_weights(caplog, has_verdict):
    days = write_days("days", range(6)) if has_verdict else None
    result = train("missions", {"train.learning_rate": 0.5}, input=days, init="missions_two_stage")

    assert result.best.validation.step == 0
    assert ("Fine-tuning did not help." in repr(result)) == has_verdict
    assert ("no checkpoint beat the initial weights" in caplog.text) != has_verdict


@pytest.mark.slow
def test_a_run_knows_its_input_by_any_path_and_takes_no_other_file_for_it(cli, fails, caplog):
    run = train("storage", {"episode": 20}, input=write_trace(n_requests=300))
    options = [f"--set={setting}" for setting in format_assignments(BRIEF | {"episode": 20})]

    status, out, _ = cli("train", "storage", "--input", Path("trace.csv").absolute(), "--no-progress", *options)

    assert status == 0
    assert re.search(rf"too little data.*Saved in {re.escape(os.fspath(run))}", out, re.S)

    with open("trace.csv", "a", encoding="utf-8") as trace:
        trace.write(Path("trace.csv").read_text("utf-8").splitlines(keepends=True)[-1])
    assert cli("evaluate", run, "--against", "naive")[0] == 0
    assert "trace.csv has grown since" in caplog.text

    write_trace(n_requests=300, seed=1)
    assert "trace.csv is not the test file" in fails("evaluate", run)
    assert "holds a run on other data" in fails("train", "storage", "--input", "trace.csv", "--no-resume", *options)


def test_a_run_from_the_pretrained_migration_agent_inherits_its_public_traces():
    history = allocenv.load("storage_migration").training_record.data.history

    assert len(history.training.split()) == 4 * 20_000 // BLOCK_REQUESTS


def test_a_column_that_may_hold_lengths_is_named():
    log = write("log.csv", ["prompt_id,correct,rollouts,n_tok", "p,1,8,800"])

    assert "--columns tokens=n_tok" in words(read_history(log).notes)
    assert not read_history(log, "tokens=n_tok").notes


def test_a_cluster_is_trained_for_the_objective_of_its_plan_with_a_network_that_suits_it(fails):
    config, notes = planned("vm", data=write_clusters())

    assert config.params["objective"] == allocenv.plan("vm", "clusters/0", seconds=0.01).document.objective == "empty"
    assert (config.init, config.agent_params.network) == ("vm_general", "tree")
    assert "as `allocenv plan` would choose" in notes
    assert planned("vm", {"objective": "cpu:16"}, "clusters")[0].init == "vm_two_stage"
    assert "a chunk that fits" in fails("train", "vm", "--input", "clusters", "--set", "objective=cpu:64")


def test_an_edited_copy_of_a_config_keeps_its_edits_and_gets_the_rest_of_the_recipe():
    text = find_config("budget/two_stage").read_text("utf-8")
    copy = write("mine.toml", [text.replace("total_steps = 163_840", "total_steps = 64").replace("offered = 24", "")])

    config, _ = planned(copy, data=write_log())

    assert (config.train.total_steps, config.train.eval_every, config.train.learning_rate) == (64, 8_192, 0.002)
    assert "offered" not in config.train_params

    write(copy, [Path(copy).read_text().replace("total_steps = 40_960", "total_steps = 32")])
    assert (planned(copy)[0].train.total_steps, planned(copy, data="log.csv")[0].train.total_steps) == (64, 32)


@pytest.mark.parametrize(
    ("kind", "agent"), [*product(["copy", "short file"], ["two_stage", "dqn"]), ("inherits nothing", "two_stage")]
)
def test_a_key_that_the_user_has_set_under_own_data_too_gets_that_value_on_own_data(kind, agent):
    short_file = {"problem": "budget", "agent": "two_stage", "inherit": kind != "inherits nothing"}
    tables = dict(read_config("budget/two_stage").tables) if kind == "copy" else short_file
    tables["agent_params"] = tables.get("agent_params", {}) | {"gamma": 0.25}
    tables["own_data"] = tables.get("own_data", {}) | {"agent_params": {"gamma": 0.5}}
    file = write("mine.toml", [format_toml(tables)])
    log = write_log()

    def gamma(overrides, data=None):
        config, _ = planned(file, {"agent": agent, **overrides}, data)
        return config.agent_params.gamma

    assert gamma({}) == 0.25
    assert gamma({}, log) == 0.5
    assert gamma({"agent_params.gamma": 0.75}, log) == 0.75


@pytest.mark.parametrize("key", ["params.source", "train_params.source"])
def test_a_source_under_own_data_is_refused_since_it_would_undo_the_split(key):
    log = write_log()

    with pytest.raises(allocenv.UserError, match="set no source beside it"):
        planned("budget", {f"own_data.{key}": log}, log)


def test_another_optimiser_under_own_data_does_not_inherit_the_configs_learning_rate():
    log = write_log()

    config, _ = planned("budget", {"own_data.agent_params.optimizer": "adam"}, log)
    expected, _ = planned("budget", {"agent_params.optimizer": "adam"}, log)

    assert config.agent_params == expected.agent_params
    assert config.train == expected.train


@pytest.mark.parametrize(("problem", "name"), [("budget", "synthetic"), ("storage", "paging"), ("vm", "mixed")])
def test_a_folder_replaces_a_built_in_source_only_if_the_user_names_it(problem, name):
    before = RunConfig.load(problem).make_problem().sample_instance(np.random.default_rng(0))
    WRITERS[problem](name if problem == "vm" else f"{name}/data.csv")

    config = RunConfig.load(problem)

    assert fingerprint(config.make_problem().sample_instance(np.random.default_rng(0))) == fingerprint(before)
    assert not config.source_paths
    assert RunConfig.load(problem, {"source": name}).source_paths == [Path(name)]
    assert allocenv.evaluate(problem, instances=name, against="naive", limit=1).origin == "user-supplied data"


def test_files_of_the_same_name_in_two_folders_keep_their_own_labels():
    for seed, site in enumerate(["north", "south"]):
        write_trace(f"{site}/disk.csv", 200, seed)
        write_day(f"{site}/day.json", seed)

    for problem, name in (("storage", "disk.csv"), ("missions", "day.json")):
        files = [f"north/{name}", f"south/{name}"]
        assert allocenv.evaluate(problem, instances=files, against="naive").labels == files


def test_a_question_has_one_key_whichever_file_holds_it():
    for model in ("small", "large"):
        write_samples(f"logs/{model}.csv", model)

    large, small = allocenv.make_problem("voting", source="logs").recordings

    assert large.question_keys.tolist() == small.question_keys.tolist()


# Rollout logs


@pytest.mark.parametrize("header", ["uid,correct,n", "uid,n_correct,rollouts"])
def test_all_commands_take_the_template_of_columns_that_an_error_gives(header, fails, succeeds):
    log = write_log(header=header)

    template = re.search(r"--columns (\S+rollouts=NAME)", fails("train", "budget", "--input", log))[1]
    columns = template.replace("NAME", "{}").format(*header.split(","))

    assert read_history(log, columns).rollouts.sum() == 240
    assert planned("budget", {"columns": columns}, log)[0].init == "budget_two_stage"
    succeeds("evaluate", "budget", "--instances", log, "--columns", columns, "--against", "naive", "--limit", 1)


def test_voting_reads_other_columns():
    renamed = write("other.csv", [Path(write_samples()).read_text().replace("question,", "id,", 1)])

    (expected,) = allocenv.make_problem("voting", source="samples.csv").recordings
    (found,) = allocenv.make_problem("voting", source=renamed, columns="question=id").recordings

    assert found.question_keys.tolist() == expected.question_keys.tolist()


def test_a_second_input_is_refused_and_not_ignored(fails):
    assert "--input is given twice" in fails("train", "storage", "--input", "a.csv", "--input", "b.csv")
    assert "--instances is given twice" in fails("evaluate", "storage", "--instances", "a.csv", "--instances", "b.csv")


@pytest.mark.parametrize(("command", "option"), [("train", "--input"), ("evaluate", "--instances")])
def test_the_files_of_a_shell_pattern_are_not_taken_for_configs_or_runs(fails, command, option):
    for name in ("a.csv", "b.csv"):
        Path(name).touch()

    assert f"{option} takes one path, but got a.csv and b.csv" in fails(command, "storage", option, "a.csv", "b.csv")

"""`evaluate RUN` takes the problem from the run, and its row says which checkpoint it is."""

import pickle
from dataclasses import replace
from pathlib import Path

import pytest

import allocenv
from allocenv.agents.config import RunConfig
from allocenv.agents.data.training_data import RunData
from allocenv.agents.files.runs import CONFIG_FILE, CheckpointInfo, place_of
from allocenv.agents.files.step_unit import DECISIONS, StepUnit
from allocenv.agents.training.loop import QUIET, Scoring, train
from allocenv.agents.training.run_dir import last_weights
from allocenv.evaluation.files.result_files import read_results
from allocenv.evaluation.inputs.from_runs import evaluation_params

QUICK = {"limit": 1, "against": []}


@pytest.fixture
def train_run(tiny, tmp_path):
    """A function that trains for one iteration, in which the initial weights stay the best. It returns the run."""

    def train_with(name="mine", **params):
        config = tiny(total_steps=16)
        config = replace(config, name=name, params={**config.params, **params})
        results = iter([{"objective": 0.5}, {"objective": 0.6}])
        train(
            config, tmp_path / "runs" / name, scoring=Scoring(evaluate_fn=lambda policy: next(results)), display=QUIET
        )
        return tmp_path / "runs" / name

    return train_with


@pytest.mark.slow
def test_a_run_is_evaluated_with_its_parameters_and_the_users(train_run, succeeds):
    train_run(objective="cpu:8")

    out = succeeds(
        "evaluate", "runs/mine", "--set", "params.max_moves=2", "--limit", 1, "--against", "greedy", "--out", "out"
    )

    results = read_results(Path("out"))
    assert results.params == {"n_pms": "3", "max_moves": "2", "objective": "cpu:8"}
    assert results.kinds == {"mine": "yours", "greedy": "naive"}
    assert "mine plays with its initial weights" in out


@pytest.mark.slow
def test_a_run_keeps_its_rules_but_not_its_sizes_on_other_instances(train_run):
    run = train_run()
    cluster = allocenv.make("vm", n_pms=5).problem.validation_instances(1)

    assert allocenv.evaluate(run, instances=cluster, **QUICK).params == {"max_moves": "4"}


@pytest.mark.slow
def test_an_unfinished_run_gets_a_warning_but_is_ranked(train_run):
    run = train_run()
    config_file = run / CONFIG_FILE
    config_file.write_text(config_file.read_text().replace("total_steps = 16", "total_steps = 64"))

    results = allocenv.evaluate(run / "checkpoints" / "last", {"best": run}, **QUICK)

    origin = {
        "place": place_of(run),
        "code": allocenv.load(run).checkpoint.code,
        "last_weights": last_weights(run),
        "run": "mine",
        "unit": StepUnit(DECISIONS, per_step=0.5),
        "settings": allocenv.load(run).config.shown_settings,
    }
    assert results.checkpoints == {
        "mine@last": (CheckpointInfo(is_best=False, step=16, last_step=16, total_steps=64, **origin),),
        "best": (CheckpointInfo(is_best=True, step=0, last_step=16, total_steps=64, **origin),),
    }
    assert "Warning: best: its run is unfinished, at 8 of 32 decisions." in str(results)
    assert results.to_pandas().valid.all()
    assert pickle.loads(pickle.dumps(allocenv.load(run))).checkpoint == results.checkpoints["best"][0]


@pytest.mark.slow
def test_runs_with_different_parameters_are_evaluated_apart_unless_the_user_sets_them(train_run):
    runs = train_run("small").parent
    train_run("large", n_pms=4)

    apart = allocenv.evaluate(runs, **QUICK).problems.values()

    assert {results.params["n_pms"]: results.methods for results in apart} == {"3": ["small"], "4": ["large"]}
    assert set(allocenv.evaluate(runs, n_pms=5, **QUICK).methods) == {"small", "large"}


def test_the_mode_of_storage_defines_the_problem_but_the_training_sizes_of_vm_do_not():
    assert evaluation_params(RunConfig.load("storage/migration"), RunData())["mode"] == "migration"
    assert evaluation_params(RunConfig.load("vm"), RunData()) == {}


@pytest.mark.slow
def test_the_episodes_of_an_sb3_model_are_played_in_a_batch_and_do_not_depend_on_it(train_run):
    run = train_run(n_pms=6)
    together = allocenv.evaluate(run, against=[], limit=4)
    instances = [instance for _, instance in allocenv.load(run).make_env().problem.instance_set("test")][:4]

    alone = [allocenv.evaluate(run, instances=[instance], against=[]).rows[0] for instance in instances]

    assert len({row.wall for row in together.rows}) == 1
    assert [row.metrics for row in together.rows] == [row.metrics for row in alone]


# One spelling of options


def test_a_parameter_needs_no_prefix():
    assert RunConfig.load("vm", {"n_pms": 20, "seed": 1}) == RunConfig.load("vm", {"params.n_pms": 20, "seed": 1})


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("train", "vm", "--set", "n_pm=20"), "(did you mean `params.n_pms`?)"),
        (("train", "task", "--set", "n_pms=10"), "task has no parameter n_pms. `allocenv list task`"),
        (("train", "vm", "--set", "learning_rate=1"), "(did you mean `train.learning_rate`?)"),
        (("train", "vm", "--set", "lr=1"), "(did you mean `train.learning_rate`?)"),
        (("train", "vm", "--set", "train.lr=1"), "(did you mean `learning_rate`?)"),
        (("train", "vm", "--set", "n_pms=many"), "--set: params.n_pms: found 'many'"),
        (("benchmark", "two_stage", "--set", "n_pms=20"), "n_pms: the benchmark fixes this"),
    ],
)
def test_a_key_without_a_table_that_cannot_be_used_is_one_line(fails, arguments, message):
    assert message in fails(*arguments)


def test_a_mistyped_run_gets_a_hint(fails, tmp_path):
    (tmp_path / "runs" / "task").mkdir(parents=True)

    assert "no such folder (did you mean `runs/task`?)" in fails("evaluate", "runs/tsak")


def test_the_name_of_a_run_in_place_of_its_folder_gets_a_hint(cli):
    _, _, err = cli("evaluate", "two_stage-seed0")

    assert "such as runs; got 'two_stage-seed0', but there is no such folder here" in err

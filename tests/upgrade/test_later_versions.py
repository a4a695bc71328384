"""What this version stores outlives a later one, which these tests feign. What a later one stores is left alone."""

import json
import pickle
import shutil
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

import allocenv
from allocenv.agents import run_code
from allocenv.agents.config import RunConfig, format_assignments, resolving
from allocenv.agents.files import formats
from allocenv.agents.files.checkpoint import read_checkpoint, read_header
from allocenv.agents.files.model_cards import model_cards
from allocenv.agents.files.runs import find_runs
from allocenv.agents.training.run_dir import find_checkpoint, read_evaluations, recorded_sessions
from allocenv.evaluation.files.result_files import read_results
from allocenv.evaluation.inputs.baselines import pretrained_start
from allocenv.evaluation.inputs.grouping import load_agent_groups
from allocenv.problems.registry import REGISTRY
from allocenv.tools.missions.current import read_current_plan
from allocenv.tools.vm.output.files import read_plan
from allocenv.utils.code.source_files import imported_files
from allocenv.utils.migrations import NewerFormatError
from tests.support.training import SHORT_TRAINING, SMALL_PARAMS, assert_same_weights
from tests.support.versions import feign_later_version
from tests.upgrade.specimens import SPECIMENS

pytestmark = pytest.mark.slow

SETTINGS = SHORT_TRAINING | SMALL_PARAMS["voting"] | {"train.learning_rate_decay": False, "train.eval_every": 32}
PRESENT_ID = REGISTRY["voting"].env_name
LATER_ID = "Voting-v99"


@pytest.fixture(autouse=True)
def _empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def upgrade(monkeypatch):
    """A function that feigns another version, in which every one of our files has changed."""

    def upgrade(raises_id=False, entropy=None):
        def changed_files(*arguments):
            return {name: file._replace(checksum="later") for name, file in imported_files(*arguments).items()}

        monkeypatch.setattr(run_code, "imported_files", changed_files)
        monkeypatch.setattr(run_code, "_first_hashes", {})
        feign_later_version(monkeypatch)

        if raises_id:
            monkeypatch.setitem(REGISTRY, "voting", REGISTRY["voting"]._replace(env_name=LATER_ID))
        if entropy is not None:
            read_config = resolving.read_config

            def with_new_default(*arguments):
                config = read_config(*arguments)
                config.tables.setdefault("agent_params", {})["ent_coef"] = entropy
                return config

            monkeypatch.setattr(resolving, "read_config", with_new_default)
            assert RunConfig.load("voting").agent_params.ent_coef == entropy

    return upgrade


def train(steps, config="voting", changes=None, **options):
    overrides = SETTINGS | {"train.total_steps": steps} | (changes or {})
    return Path(allocenv.train(config, overrides=overrides, progress=False, **options))


def contents(folder):
    return {file: file.read_bytes() for file in Path(folder).rglob("*") if file.is_file()}


def with_newer_format(file, key="format", value=99):
    file.write_text(json.dumps(json.loads(file.read_text()) | {key: value}))


def test_the_same_command_resumes_a_run_to_the_same_weights_although_a_default_has_changed(upgrade, caplog):
    straight = train(256, out="straight")
    train(64)

    upgrade(entropy=0.5)
    train(160)
    resumed = train(256)

    assert_same_weights(straight, resumed)
    assert "keeps its values of agent_params.ent_coef" in caplog.text
    assert allocenv.load(resumed).checkpoint.edited_code == ()


def test_a_setting_that_the_user_has_changed_is_still_refused(upgrade):
    train(64, changes={"name": "mine", "agent_params.clip_range": 0.1})
    upgrade()

    with pytest.raises(allocenv.UserError, match=r"clip_range=0\.1, and you asked for agent_params\.clip_range=0\.3"):
        train(128, changes={"name": "mine", "agent_params.clip_range": 0.3})


def test_a_length_that_the_user_once_chose_is_not_taken_for_a_default(upgrade):
    def planned_lengths():
        overrides = {key: value for key, value in SETTINGS.items() if key != "train.total_steps"}
        allocenv.train("voting", overrides=overrides, progress=False, callback=lambda *_: False)
        return [RunConfig.of_run(run).train.total_steps for run in find_runs(Path("runs"))]

    train(64)
    upgrade()

    assert planned_lengths() == [RunConfig.load("voting").train.total_steps]


def test_a_setting_that_the_user_no_longer_gives_is_not_taken_for_a_default(upgrade):
    train(64, changes={"name": "mine", "agent_params.clip_range": 0.1})
    upgrade()

    with pytest.raises(allocenv.UserError, match=r"trained with agent_params\.clip_range=0\.1"):
        train(128, changes={"name": "mine"})


def test_resuming_by_the_folder_does_not_turn_defaults_into_choices(upgrade):
    run = train(64)
    allocenv.train(run, overrides={"train.total_steps": 128}, progress=False)

    upgrade(entropy=0.5)

    assert RunConfig.of_run(train(192)).agent_params.ent_coef != 0.5


def test_the_choices_of_an_earlier_run_are_read_from_its_command():
    session = {"command": "allocenv train vm --set n_pms=4 --set 'train.n_envs=2'", "versions": {"allocenv": "0.16.0"}}
    settings = {"params.n_pms": 4, "params.max_moves": 2, "train.n_envs": 2, "init": "task_two_stage"}

    manifest = formats.MANIFEST.upgraded({"sessions": [session], "settings": settings}, "run.json")

    assert set(manifest["chosen"]) & {*settings, "train.total_steps"} == {
        "params.n_pms",
        "train.n_envs",
        "train.total_steps",
    }
    assert manifest["pretrained_weights"] is None  # that agent has had other weights since 0.17


def test_a_run_knows_whether_the_pretrained_agent_still_has_the_weights_that_it_began_with(monkeypatch):
    overrides = {"train.total_steps": 32, "train.n_envs": 2, "train.n_eval_episodes": 2, "train.figures": False}
    overrides |= {"agent_params.n_steps": 16, "agent_params.batch_size": 32, **SMALL_PARAMS["voting"]}
    agent = allocenv.load(allocenv.train("voting", init="voting_two_stage", overrides=overrides, progress=False))
    assert pretrained_start(agent) == "voting_two_stage"

    monkeypatch.setattr("allocenv.agents.training.run_dir.weights_file", lambda name: Path(__file__))
    assert pretrained_start(agent) is None


def test_a_migration_of_configs_reaches_every_stored_one_exactly_once(upgrade, succeeds, monkeypatch):
    def add_a_question(config):
        config.setdefault("params", {})["questions"] = config.get("params", {}).get("questions", 0) + 1
        return config

    Path("mine.toml").write_text(
        'problem = "voting"\nagent = "two_stage"\nsearch."train.learning_rate" = { low = 0.001, high = 0.01 }'
    )
    options = [word for assignment in format_assignments(SETTINGS) for word in ("--set", assignment)]
    tune = ["tune", "mine.toml", *options, "--set", "name=mine", "--out", "searches", "--no-progress"]
    succeeds(*tune, "--trials", 1)
    run = train(64)
    succeeds("export", "weights", run, "--name", "mine", "--out", "weights")
    n_questions = RunConfig.of_run(run).params["questions"] + 1
    pretrained = model_cards()["voting_two_stage"]["config"]

    upgrade()
    monkeypatch.setattr(
        formats, "CONFIG", replace(formats.CONFIG, migrations=[*formats.CONFIG.migrations, add_a_question])
    )

    configs = [
        RunConfig.of_run(run),
        RunConfig.load(run / "config.toml"),
        allocenv.load("weights/mine.safetensors").config,
    ]
    Path("again.toml").write_text(configs[0].to_toml())
    configs += [RunConfig.load("again.toml"), pickle.loads(pickle.dumps(configs[0]))]
    assert [config.params["questions"] for config in configs] == [n_questions] * 5
    assert RunConfig.load(run / "config.toml", {"questions": 9}).params["questions"] == 9

    assert model_cards()["voting_two_stage"]["config"] == add_a_question(pretrained)
    assert allocenv.load("voting_two_stage").config.params["questions"] == pretrained["params"]["questions"]

    tune = [f"params.questions={n_questions}" if "questions=" in word else word for word in tune]
    succeeds(*tune, "--trials", 2)
    assert [RunConfig.of_run(trial).params["questions"] for trial in find_runs(Path("searches"))] == [n_questions] * 2


def test_seeds_of_two_versions_share_a_row_and_keep_their_evaluation(upgrade, succeeds):
    train(64, seed=0)
    succeeds("evaluate", "runs", "--against", "naive", "--limit", 2)

    upgrade()
    train(64, seed=1)

    assert [len(seeds) for seeds in load_agent_groups("runs").values()] == [2]
    printed = succeeds("compare", "runs")
    assert "on 2 instances" in printed
    assert "Skipped" not in printed
    assert "changed" not in printed


def test_an_agent_plays_on_a_later_environment_and_its_table_names_both(upgrade, succeeds):
    run = train(64)
    succeeds("export", "weights", run, "--name", "mine", "--out", "weights")
    before = allocenv.evaluate(run, against="naive", limit=2, progress=False, out="before")

    assert recorded_sessions(run)[0]["environment"] == PRESENT_ID
    assert json.loads(Path("weights/mine.json").read_text())["environment"] == PRESENT_ID
    assert read_results(Path("before")).environment == PRESENT_ID
    assert PRESENT_ID not in str(before)

    upgrade(raises_id=True)
    for agent in (run, "weights/mine.safetensors", "voting_two_stage"):
        table = str(allocenv.evaluate("voting", agent, against="naive", limit=2, progress=False))
        assert PRESENT_ID in table
        assert LATER_ID in table


@pytest.mark.parametrize(
    ("config", "changes"), [("voting", {}), ("voting", {"train.shards": 2}), ("voting/maskable_ppo", {})]
)
def test_on_a_later_environment_a_run_keeps_its_optimiser_and_begins_new_episodes(
    upgrade, monkeypatch, config, changes
):
    def n_updates(run):
        state = read_checkpoint(find_checkpoint(run, "last"))["agent"]
        optimizer = state.get("shards", [state])[0]["optimizer"]
        return int(next(iter(optimizer["state"].values()))["step"])

    run = train(128, config, changes)
    earlier_updates, earlier_evaluations = n_updates(run), read_evaluations(run)

    upgrade(raises_id=True)
    monkeypatch.setattr("allocenv.core.batch.Batch.load_state_dict", None)  # the old state need not fit any more
    train(int(earlier_evaluations[-1]["step"]) + 1, config, changes)

    evaluations = read_evaluations(run)
    assert n_updates(run) > earlier_updates
    assert evaluations[: len(earlier_evaluations)] == earlier_evaluations
    assert read_header(find_checkpoint(run, "last")).best  # results of the old environment do not compete
    assert allocenv.load(run).training_record.environment == LATER_ID


def test_the_same_command_continues_a_search_with_its_own_defaults(upgrade, succeeds, fails):
    options = [word for assignment in format_assignments(SETTINGS) for word in ("--set", assignment)]
    command = ["tune", "mine.toml", *options, "--set", "name=mine", "--no-progress"]
    Path("mine.toml").write_text(
        'problem = "voting"\nagent = "two_stage"\nsearch."train.learning_rate" = { low = 0.001, high = 0.01 }'
    )
    succeeds(*command, "--trials", 1)
    entropy = RunConfig.load("voting").agent_params.ent_coef

    upgrade(entropy=0.5)
    succeeds(*command, "--trials", 3)

    assert [RunConfig.of_run(run).agent_params.ent_coef for run in find_runs(Path("runs"))] == [entropy] * 3
    assert "agent_params.clip_range has changed" in fails(*command, "--set", "agent_params.clip_range=0.125")


def test_a_benchmark_keeps_its_runs_and_marks_those_of_an_earlier_environment(upgrade):
    options = {"tasks": "voting", "quick": True}
    scores = allocenv.benchmark("linear_policy", **options).scores()
    records = contents("benchmark/quick/linear_policy")

    upgrade(entropy=0.5)
    results = allocenv.benchmark("linear_policy", **options)
    np.testing.assert_equal(results.scores(), scores)
    assert contents("benchmark/quick/linear_policy") == records
    assert not results.stale_tasks("linear_policy")

    with pytest.raises(allocenv.UserError, match="other code or settings"):
        allocenv.benchmark("linear_policy", overrides={"agent_params.clip_range": 0.1}, **options)

    upgrade(raises_id=True)
    assert allocenv.benchmark(**options).stale_tasks("linear_policy") == {"voting"}


@pytest.mark.parametrize("pattern", ["checkpoints/*/state.json", "run.json", "results.json"])
def test_train_refuses_a_run_of_a_newer_format_and_leaves_every_file_as_it_was(fails, pattern):
    run = train(64)
    with_newer_format(max(run.glob(pattern)))
    before = contents("runs")

    assert "a newer version of allocenv" in fails("train", run, "--set", "train.total_steps=128")
    assert contents("runs") == before


def test_no_other_kind_of_newer_file_passes_for_damaged(enter):
    enter("0.16.0")
    allocator = allocenv.Allocator(4)
    openers = {
        "benchmark/quick/linear_policy/voting/seed0.json": lambda: allocenv.benchmark(
            "linear_policy", tasks="voting", quick=True
        ),
        "weights/vm_interrupted.json": lambda: allocenv.load("weights/vm_interrupted.safetensors"),
        "sets/vm/instance_set.json": lambda: allocenv.evaluate("vm", instances="sets/vm"),
    }
    for file, open_it in openers.items():
        with_newer_format(Path(file))
        with pytest.raises(NewerFormatError):
            open_it()
        assert Path(file).is_file()

    with_newer_format(Path("evaluations/task/results.json"), value="allocenv-results-99")
    with pytest.raises(NewerFormatError):
        read_results(Path("evaluations/task"))
    with_newer_format(Path("plans/vm/plan.json"), key="allocenv_plan")
    with pytest.raises(NewerFormatError):
        read_plan("plans/vm")
    with_newer_format(Path("plans/missions/plan.json"), key="allocenv_task_plan")
    with pytest.raises(NewerFormatError):
        read_current_plan(Path("plans/missions/plan.json"))
    with pytest.raises(NewerFormatError):
        allocator.load_state_dict(allocator.state_dict() | {"format": "99"})


def test_reading_migrates_without_rewriting_a_file(succeeds):
    folder = shutil.copytree(SPECIMENS / "0.16.0" / "evaluations", "evaluations")
    before = contents(folder)

    assert read_results(Path(folder, "task")).environment == "TaskAllocation-v2"
    succeeds("compare", folder)
    assert contents(folder) == before

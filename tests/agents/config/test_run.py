"""Reading, checking and writing run configs."""

import pytest

from allocenv.agents.config import ConfigError, RunConfig, TrainConfig, format_assignments, parse_assignments
from allocenv.agents.config.catalog import config_names, find_config
from allocenv.agents.config.toml import format_toml, read_toml
from allocenv.utils.errors import InputError
from tests.support.paths import ROOT

SMALL_CONFIG = """
problem = "vm"
agent = "ppo"
inherit = false
seed = 3
[params]
n_pms = 5
goal = 0
[train]
learning_rate = 1
[agent_params]
n_steps = 64
"""


@pytest.fixture
def file(tmp_path):
    path = tmp_path / "small.toml"
    path.write_text(SMALL_CONFIG)
    return path


def test_entries_that_a_file_leaves_out_have_their_defaults_if_it_inherits_nothing(file):
    config = RunConfig.load(file)

    assert config.train == TrainConfig(200_000, n_envs=32, learning_rate=1.0, learning_rate_decay=True)
    assert isinstance(config.train.learning_rate, float)
    assert config.agent_params.n_steps == 64
    assert config.agent_params.batch_size == 256
    assert config.params == {"n_pms": 5, "goal": 0.0}
    assert config.make_problem().sizes.bins == 5


def test_a_run_is_named_after_its_file_and_seed(file):
    assert RunConfig.load(file).name == "small-seed3"
    assert RunConfig.load(file, {"seed": 4}).folder("here").as_posix() == "here/vm/ppo/small-seed4"
    assert RunConfig.load(file, {"name": "mine"}).name == "mine"


def test_a_written_config_reads_back_equal(file, tmp_path):
    config = RunConfig.load(file, {"agent_params.target_kl": 0.01, "params.objective": "0.5*cpu:16 + 0.5*memory:64"})

    written = tmp_path / "config.toml"
    written.write_text(config.to_toml())

    assert RunConfig.load(written) == config


def test_overrides_are_toml_values_or_else_strings(file):
    overrides = ["train.learning_rate=1e-4", "params.objective=cpu:32", "train.learning_rate_decay=true"]
    config = RunConfig.load(file, parse_assignments(overrides))

    assert config.train.learning_rate == 1e-4
    assert config.train.learning_rate_decay is True
    assert config.params["objective"] == "cpu:32"


@pytest.mark.parametrize(
    ("override", "message"),
    [
        ("train.learning_rat=1", r"overrides: there is no key train.learning_rat .did you mean `learning_rate`"),
        ("agent_params.n_step=1", r"no key agent_params.n_step .did you mean `n_steps`"),
        ("params.n_pm=1", r"no key params.n_pm .did you mean `n_pms`"),
        ("sed=1", r"no parameter sed .did you mean `seed`"),
        ("agent=pop", r"there is no algorithm pop. Choose from two_stage, maskable_ppo, ppo, "),
        ("problem=vn", r"problem: found 'vn', expected one of .*vm"),
        ("train.n_envs=many", r"train.n_envs: found 'many', expected a whole number"),
        ("train.n_envs=true", r"train.n_envs: found True, expected a whole number"),
        ("train.n_envs=1.5", r"train.n_envs: found 1.5, expected a whole number"),
        ("train.learning_rate='x'", r"train.learning_rate: found 'x', expected a number"),
        ("train.learning_rate_decay=1", r"expected true or false"),
        ("params.goal='x'", r"params.goal: found 'x', expected a number"),
        ("train.n_envs=0", r"train.n_envs: found 0, expected a whole number >= 1"),
        ("train=3", r"train: found 3, expected a table"),
        ("name='../up'", r"name: .*names a folder"),
        ("nothing", r"--set: expected key=value.*'nothing'"),
        ("seed.x=1", r"seed.x: .*`seed` to be a table"),
    ],
)
def test_a_wrong_entry_is_named_with_what_was_expected(file, override, message):
    with pytest.raises(ConfigError, match=message):
        RunConfig.load(file, parse_assignments([override]))


def test_parameters_that_the_problem_refuses_raise_a_config_error(file):
    config = RunConfig.load(file, {"params.n_pms": 0})

    with pytest.raises(ConfigError, match=r"n_pms from 1 to .*, got 0"):
        config.make_problem()


def test_a_file_that_is_not_toml_is_named(tmp_path):
    path = tmp_path / "broken.toml"
    path.write_text("problem = ")

    with pytest.raises(ConfigError, match=r"broken.toml: this is not valid TOML"):
        RunConfig.load(path)


@pytest.mark.parametrize(
    ("agent", "override", "message"),
    [
        ("ppo", "agent_params.n_steps=0", r"agent_params.n_steps: found 0, expected a whole number >= 1"),
        ("ppo", "agent_params.gamma=1.5", r"agent_params.gamma: found 1.5, expected a number <= 1"),
        ("ppo", "agent_params.gamma=nan", r"agent_params.gamma: found nan, expected a number >= 0"),
        ("two_stage", "agent_params.n_queries=0", r"agent_params.n_queries: found 0, expected a whole number >= 1"),
        (
            "two_stage",
            "agent_params.ppo_variants_start=2.0",
            r"ppo_variants_start: found 2.0, expected a number <= 1",
        ),
        (
            "two_stage",
            "agent_params.ppo_variants=[3]",
            r"agent_params.ppo_variants\[0\]: found 3, expected a table",
        ),
        ("ppo", "train.device='abacus'", r"train\.device: found 'abacus', expected a device such as cpu"),
        ("preassign", "agent_params.draws=1", r"agent_params\.draws: found 1"),
        ("preassign_sac", "agent_params.replay_rounds=5", r"agent_params\.learning_starts: .*at most replay_rounds, 5"),
        ("two_stage", "agent_params.group_size=0", r"agent_params\.group_size: found 0"),
        ("ppo", "seed=-1", r"seed: found -1, expected a whole number from 0"),
        ("ppo", "params.source=3", r"params.source: found 3, expected a string"),
        ("ppo", "params.goal=inf", r"finite goal"),
    ],
)
def test_a_value_out_of_range_is_refused(tmp_path, agent, override, message):
    path = tmp_path / "config.toml"
    path.write_text(f'problem = "vm"\nagent = "{agent}"')

    with pytest.raises(ConfigError, match=message):
        RunConfig.load(path, parse_assignments([override])).make_problem()


def test_any_toml_value_in_a_variant_reads_back_equal(tmp_path):
    path = tmp_path / "config.toml"
    path.write_text(
        'problem = "vm"\nagent = "two_stage"\nagent_params = {ppo_variants = [{}, {"a b" = [1, 2024-01-02]}]}'
    )
    config = RunConfig.load(path)
    path.write_text(config.to_toml())

    assert RunConfig.load(path) == config


def test_a_missing_file_is_named(tmp_path):
    with pytest.raises(InputError, match=r"missing.toml: there is no such file"):
        RunConfig.load(tmp_path / "missing.toml")


def test_assignments_read_back_equal():
    values = {"text": 'a "b"\n', "numbers": [1, 2.5, float("inf")], "flag": True, "table": {"a b": [1]}}
    assert parse_assignments(format_assignments(values)) == values


@pytest.mark.parametrize("name", config_names())
def test_a_built_in_config_states_its_optimiser_and_its_learning_rate(name):
    tables = read_toml(find_config(name))

    if hasattr(RunConfig.load(name).agent_params, "optimizer"):
        assert "optimizer" in tables["agent_params"]
        assert "learning_rate" in tables["train"]


def test_another_optimiser_replaces_our_learning_rate_but_not_the_users():
    adam = {"agent_params.optimizer": "adam"}

    assert RunConfig.load("budget/recurrent_ppo").train.learning_rate == 0.001
    assert RunConfig.load("budget", adam).train.learning_rate == 0.001
    assert RunConfig.load("budget", adam | {"train.learning_rate": 0.005}).train.learning_rate == 0.005
    assert RunConfig.load(RunConfig.load("budget").to_dict(), adam).train.learning_rate == 0.01


@pytest.mark.parametrize("header", ["", 'copy_of = "vm/maskable_ppo"', "inherit = false"])
@pytest.mark.parametrize(
    ("entry", "place"),
    [
        ("[agent_params]\nlearning_rate = 0.1", r"under \[train\], as train.learning_rate"),
        ("[params]\nlearning_rate = 0.1", r"under \[train\], as train.learning_rate"),
        ("[train]\ngamma = 0.1", r"under \[agent_params\], as agent_params.gamma"),
        ("[train]\nn_pms = 4", r"under \[params\], as params.n_pms"),
        ("[train]\nseed = 4", "at the top"),
        ("[own_data]\nent_coef = 0.5", r"under \[agent_params\], as agent_params.ent_coef"),
        ("[own_data]\nseed = 4", "at the top"),
    ],
)
def test_a_key_in_the_wrong_table_is_sent_to_the_right_one(entry, place, header, file):
    file.write_text(f'problem = "vm"\nagent = "maskable_ppo"\n{header}\n{entry}')

    with pytest.raises(ConfigError, match=f"It belongs {place}"):
        RunConfig.load(file)


@pytest.mark.parametrize("key", ["nonsense", "train.learning_rat", "trian.learning_rate", "train_params.nonsense"])
def test_an_unknown_key_at_the_end_of_a_copy_is_refused_although_its_table_is_not_in_use(key, file):
    file.write_text(find_config("budget/two_stage").read_text("utf-8") + f"{key} = 1")

    with pytest.raises(ConfigError, match=f"there is no key own_data.{key}"):
        RunConfig.load(file)


@pytest.mark.parametrize("header", ["", 'copy_of = "vm/maskable_ppo"', "inherit = false"])
def test_any_config_takes_a_parameter_at_the_top_but_not_two_values_for_it(header, file):
    file.write_text(f'problem = "vm"\nagent = "maskable_ppo"\n{header}\nn_pms = 4\n[params]\nmax_moves = 3\n')
    assert RunConfig.load(file).params_in_training.items() >= {"n_pms": 4, "max_moves": 3}.items()

    file.write_text(file.read_text() + "n_pms = 5")
    with pytest.raises(ConfigError, match=f"{file.name}: .*n_pms: found [45], expected only one value"):
        RunConfig.load(file)


def test_a_stored_config_that_names_storages_guard_still_loads(tmp_path):
    config = RunConfig.load("storage", {"warm": 400})
    stored = config.to_dict()  # format 1 has no marker
    stored["params"]["guard"] = stored["train_params"]["guard"] = False
    (tmp_path / "config.toml").write_text(format_toml(stored))

    assert RunConfig.load(tmp_path / "config.toml").to_dict() == config.to_dict()


@pytest.mark.parametrize(("steps", "expected_source"), [("25_600", "roomy"), ("27_840", "mixed")])
def test_an_earlier_value_is_an_edit_only_in_a_copy_of_todays_config(tmp_path, steps, expected_source):
    text = (ROOT / "configs" / "vm" / "two_stage.toml").read_text("utf-8").replace("27_840", steps)
    copy = tmp_path / "copy.toml"
    copy.write_text(text.replace('source = "blended"', 'source = "mixed"'), "utf-8")

    assert RunConfig.load(copy).params_in_training["source"] == "mixed"
    assert RunConfig.load(copy, {"params.source": "roomy"}).params_in_training["source"] == expected_source

"""The command line as a whole: usage errors, listings, names of options, and a help that loads nothing slow."""

import re
import subprocess
import sys
from pathlib import Path

import pytest
import typer

from allocenv.cli.app import app

SLOW_TO_LOAD = {"matplotlib", "numba", "optuna", "ortools", "pandas", "ray", "scipy", "stable_baselines3", "torch"}


@pytest.mark.parametrize(
    "arguments",
    [
        ("plan", "vm"),
        ("plan", "vm", "--input", "x", "--max-moves", 0),
        ("plan", "vm", "--input", "x", "--seed", -1),
        ("plan", "vm", "--input", "x", "--seconds", "5s"),
        ("plan", "pods"),
        ("evaluate", "vm", "--limit", 0),
        ("evaluate", "mv"),
        ("nonsense",),
    ],
)
def test_a_usage_error_shows_the_usage(cli, tmp_path, arguments):
    status, _, err = cli(*arguments)
    assert status == 2
    assert "Usage: " in err
    assert list(tmp_path.iterdir()) == []


def test_list_names_problems_and_agents(cli):
    status, out, _ = cli("list")
    assert status == 0
    assert "allocenv/VMRescheduling-v5" in out
    assert "two_stage" in out


def test_list_shows_four_problems_with_their_variants_indented(succeeds):
    names = re.findall(r"(?m)^│ ( *\S+) +│ allocenv/", succeeds("list"))

    assert names == [
        "vm",
        "storage",
        "  storage/migration",
        "task",
        "  task/members",
        "  missions",
        "budget",
        "  budget/rounds",
        "  voting",
    ]


def test_data_lists_the_data_sets_and_their_folder(cli, monkeypatch, tmp_path):
    monkeypatch.setenv("ALLOCENV_DATA", str(tmp_path / "nowhere"))
    status, out, _ = cli("data")

    assert status == 0
    assert f"Data folder: {tmp_path / 'nowhere'}" in out
    assert re.search(r"vm +medium .*Apache-2.0 +no", out)
    assert max(map(len, out.splitlines()[:-2])) <= 100


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (None, "config.toml: there is no such file"),
        ("problem = ", "config.toml: this is not valid TOML"),
        ('problem = "vm"\nagent = "pppo"', "did you mean `ppo`?"),
        ('problem = "vm"\nagent = "ppo"\n[params]\nn_pms = 0', "n_pms from 1 to"),
        ('problem = "vm"\nagent = "ppo"\n[params]\nobjective = "disk:1"', "one of cpu, memory, got 'disk'"),
        ('problem = "vm"\nagent = "ppo"\n[params]\nsource = "nowhere.json"', "nowhere.json: there is no such file"),
        ('problem = "vm"\nagent = "ppo"\n[train]\ndevice = "abacus"', "expected a device such as cpu"),
    ],
)
def test_an_invalid_config_gives_one_line_and_no_run(fails, tmp_path, text, message):
    if text is not None:
        (tmp_path / "config.toml").write_text(text)
    assert message in fails("train", "config.toml")


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("list", "mv"), "did you mean `vm`?"),
        (("export", "weights", "nowhere", "--name", "x"), "nowhere"),
        (("data", "generate", "vm", "--out", "x.json", "--kind", "odd"), "--kind: expected one of calibrated"),
    ],
)
def test_an_unknown_name_gives_one_line(fails, arguments, message):
    assert message in fails(*arguments)


def commands(command, path=()):
    """Yield the words that name each command and group of the program."""
    yield path
    for name in command.list_commands(None) if hasattr(command, "list_commands") else ():
        yield from commands(command.get_command(None, name), (*path, name))


def test_no_option_has_two_names():
    for words in commands(typer.main.get_command(app)):
        command = typer.main.get_command(app)
        for word in words:
            command = command.get_command(None, word)

        for option in command.params:
            assert len(option.opts) == 1, (words, option.opts)


@pytest.mark.slow
def test_help_loads_nothing_slow():
    """Every command's help, one after the other in a fresh interpreter."""
    helps = [[*words, "--help"] for words in commands(typer.main.get_command(app))]
    code = f"""
import sys
from typer.testing import CliRunner
from allocenv.cli.app import app
for words in {helps}:
    shown = CliRunner().invoke(app, words)
    assert shown.exit_code == 0 and "Usage: " in shown.output, words
    assert not {SLOW_TO_LOAD} & set(sys.modules), (words, {SLOW_TO_LOAD} & set(sys.modules))
"""
    subprocess.run([sys.executable, "-c", code], check=True)


def test_the_help_begins_with_the_main_job_and_lists_every_command(cli):
    _, out, _ = cli("--help")
    main, for_operators = (re.findall(r"^  ([a-z]+)  ", part, re.M) for part in out.split("for operators:"))

    assert main[:3] == ["train", "evaluate", "compare"]
    assert for_operators == ["plan", "vote"]
    assert sorted(main + for_operators) == sorted(typer.main.get_command(app).commands)


def test_the_help_of_evaluate_shows_its_options(succeeds):
    options = re.findall(r"^  --[a-z]+", succeeds("evaluate", "--help"), re.M)

    assert "  --against" in options
    assert options == re.findall(r"^  --[a-z]+", succeeds("evaluate", "vm", "--help"), re.M)


@pytest.mark.parametrize("group", ["evaluate", "plan", "check", "export", "data", "data generate"])
def test_the_help_of_a_group_cuts_no_sentence_short(group, succeeds):
    assert "..." not in succeeds(*group.split(), "--help").split("Commands:")[1]


def test_sampled_rows_are_refused_without_an_agent_that_has_them(fails):
    assert "--sampled: needs a two-stage agent" in fails("evaluate", "vm", "--sampled", "--limit", 1)


@pytest.mark.parametrize("command", ["train", "evaluate", "evaluate vm", "benchmark", "data generate vm"])
def test_the_help_shows_placeholders_and_no_types(succeeds, command):
    text = succeeds(*command.split(), "--help")

    assert "--seed N " in text
    assert "--set KEY=VALUE" in text
    assert not re.search(r"<[a-z]|INTEGER|TEXT", text)


def test_a_mistyped_agent_of_a_users_problem_gets_a_suggestion(fails):
    assert "did you mean `cma_es`" in fails("train", "allocenv.examples.tardiness:Tardiness/two_stage,cmaes")


@pytest.mark.parametrize(
    ("words", "name"),
    [
        ("train VMRescheduling-v5", "called vm"),
        ("train allocenv/StorageMigration-v6", "called storage/migration"),
        ("evaluate allocenv/RolloutBudget-v3", "`budget`"),
        ("evaluate vm RolloutBudget-v1", "`budget`"),
        ("watch TaskAllocation-v2", "`task`"),
        ("evaluate vm --agent vm", "vm_two_stage"),
    ],
)
def test_a_gymnasium_id_or_a_problem_in_the_wrong_place_names_what_was_meant(words, name, fails):
    assert name in fails(*words.split())


def test_a_saved_evaluation_is_kept_without_its_table(succeeds, fails):
    words = "evaluate budget --against naive --limit 1 --set prompts=16 --set offered=8 --out scores"
    succeeds(*words.split())
    Path("scores/table.md").unlink()

    assert "earlier evaluation" in fails(*words.split())


@pytest.mark.slow
def test_no_library_reports_leaks_at_the_exit():
    """Torch's optimisers import Triton where it is installed."""
    code = "import torch; torch.optim.Adam([torch.zeros(1)]); from allocenv.cli.app import main; main()"
    result = subprocess.run([sys.executable, "-c", code, "--help"], capture_output=True, text=True, check=True)

    assert result.stderr == ""

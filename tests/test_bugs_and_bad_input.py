"""A bug keeps its traceback, wherever it is raised. Bad input gets one plain sentence that blames the right thing."""

import traceback
from pathlib import Path

import numpy as np
import pytest

import allocenv
from allocenv.evaluation.files.result_files import read_results
from allocenv.planner import run_portfolio
from allocenv.problems.registry import solvers_of
from tests.support.own_files import copy_own_files
from tests.support.paths import DATA

TRAIN = "train packing.toml --no-progress"


@pytest.fixture(autouse=True)
def _own_files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    copy_own_files(tmp_path, monkeypatch)


def shows_the_bug(text):
    return 'buggy.py", line' in text and "# bug" in text


@pytest.mark.parametrize(
    "command",
    [
        f"{TRAIN} --set problem=buggy:InObserve",
        f"{TRAIN} --set problem=buggy:InReset",
        f"{TRAIN} --set problem=buggy:InConstructor",
        f"{TRAIN} --set problem=buggy:WithMissingFile",
        f"{TRAIN} --set agent=buggy:Algorithm",
        "train packing:Packing/two_stage --set agent_params.network=buggy:Network",
        "evaluate buggy:InReset",
        "evaluate buggy:InConstructor",
        "evaluate packing:Packing --agent buggy:agent",
    ],
)
def test_a_bug_in_the_users_code_keeps_its_traceback(cli, command):
    with pytest.raises(Exception) as raised:  # noqa: PT011 (any type, as long as the command line lets it pass)
        cli(*command.split())

    assert shows_the_bug("".join(traceback.format_exception(raised.value)))


@pytest.mark.parametrize("line", ["import no_such_package", "len.size", "int('four')"])
def test_a_bug_at_the_top_of_a_module_keeps_its_traceback(cli, line):
    Path("buggy.py").write_text(f"{line}  # bug\n")
    with pytest.raises((ImportError, AttributeError, ValueError)) as raised:
        cli("evaluate", "buggy:Problem")

    assert shows_the_bug("".join(traceback.format_exception(raised.value)))


def test_a_bug_of_ours_keeps_its_traceback(cli, monkeypatch):
    monkeypatch.setattr("allocenv.tools.vm.output.outputs.to_png", lambda figure: np.zeros(2) + np.zeros(3))
    with pytest.raises(ValueError, match="could not be broadcast"):
        cli("plan", "vm", "--input", DATA / "cases" / "vm" / "shared_gpus_hami.json", "--out", "out")

    assert Path("out/plan.json").exists()


@pytest.mark.slow
@pytest.mark.parametrize("processes", [1, 2])
def test_a_failing_method_shows_its_traceback_once_and_the_others_are_kept(cli, caplog, processes):
    arguments = ["--against", "fails_later,first_fit", "--limit", 3, "--processes", processes, "--out", "out"]
    status, out, _ = cli("evaluate", "buggy:WithSolvers", *arguments)

    assert status == 1
    assert shows_the_bug(caplog.text)
    assert caplog.text.count("Traceback") == 1
    assert "fails_later: ILLEGAL on 2 of 3 instances" in out
    assert [row.legal for row in read_results(Path("out")).rows if row.method == "first_fit"] == [True] * 3


def test_a_failing_solver_shows_its_traceback_and_the_planner_goes_on(caplog):
    problem = allocenv.make_problem("buggy:WithSolvers")
    result = run_portfolio(problem, np.full(4, 0.5), solvers_of(problem), seconds=0.1)

    assert shows_the_bug(caplog.text)
    assert len(result.solution.actions) == 4


@pytest.mark.slow
def test_a_failing_baseline_shows_its_traceback_and_training_goes_on(cli, caplog):
    status, _, _ = cli(*TRAIN.split(), "--set", "problem=buggy:WithSolvers")

    assert status == 0
    assert shows_the_bug(caplog.text)


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("plan vm --input missing.json", "missing.json: there is no such file in "),
        ("plan missions --input missing.json", "missing.json: there is no such file in "),
        ("plan storage --input missing.csv", "missing.csv: there is no such file"),
        ("plan missions --input .", ".: this is a folder, not a file."),
        ("train missing.toml", "missing.toml: there is no such file or built-in config"),
        ("train empty.toml", 'empty.toml: the config names no problem; add a line such as problem = "vm".'),
        ("train packing.py", "packing.py: this is not valid TOML"),
        ("train vm --set train.n_envs", "--set: expected key=value, such as"),
        ("train vm --set train.n_envs=many", "--set: train.n_envs: found 'many', expected a whole number."),
        ("train vm --set trian.n_envs=2", "--set: there is no key trian (did you mean `train`?)"),
        ("train vm --set agent=pppo", "--set: there is no algorithm pppo (did you mean `ppo`?)"),
        ("train vm/sac", "vm/sac: there is no algorithm sac. Choose from two_stage, maskable_ppo, ppo, "),
        ("train vm/vmr2", "(did you mean `vmr2l`?)"),
        ("train budget --set n_pms=20", "--set: budget has no parameter n_pms. `allocenv list budget` names"),
        ("train vm --set params.max_moves=0", "Invalid parameters for vm: Expected max_moves from 1 to"),
        ("train vm --seed -1", "--seed: seed: found -1"),
        ("train wrong.toml --set train.eval_every=2", "wrong.toml: train.n_envs: found 0"),
        ("train packing:Pakcing", "packing defines no Pakcing (did you mean `Packing`?)"),
        ("train packing.toml --out packing.py", "--out: expected a folder, got packing.py, which is a file"),
        ("train vm --set agent_params.sampling_temperature=-1", "--set: agent_params.sampling_temperature"),
        ("data generate storage --out trace.csv --hours nan", "--hours: expected"),
        ("plan missions --input long_number.json", "long_number.json: content:"),
    ],
)
def test_bad_input_gets_a_plain_sentence(fails, command, message):
    Path("empty.toml").touch()
    Path("wrong.toml").write_text('problem = "vm"\nagent = "ppo"\ntrain.n_envs = 0\n')
    Path("long_number.json").write_text(f'{{"speed": {"9" * 5000}}}')

    assert message in fails(*command.split())

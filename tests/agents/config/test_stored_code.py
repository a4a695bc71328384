"""A run, a model card or a config runs no code that came with it, unless the user says so."""

import json
import shutil
import sys
from pathlib import Path

import pytest

import allocenv
from allocenv.agents.config import RunConfig
from allocenv.utils.files.io import write_atomically
from tests.support.training import train_briefly

MARKER = Path("code_was_run")
MODULE = f"""
open("{MARKER}", "w").close()
from allocenv.problems.vm.problem import VMRescheduling as Problem
"""


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    return train_briefly(out=tmp_path_factory.mktemp("runs"))


@pytest.fixture(autouse=True)
def _download(run, tmp_path, monkeypatch):
    """Work in a folder that holds a run in `download/run`, with a module within it and another beside it."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [entry for entry in sys.path if entry])  # as in a console script
    shutil.copytree(run, "download/run")
    Path("download/run/run.json").unlink()  # it would reveal edits of the config, but a stranger can forge it
    for file in ("download/extra.py", "download/run/extra.py"):
        write_atomically(file, MODULE)

    yield

    for name in [name for name in sys.modules if name.partition(".")[0] in ("download", "extra")]:
        del sys.modules[name]


def name_as_problem(module: str) -> None:
    file = Path("download/run/config.toml")
    file.write_text(file.read_text().replace('problem = "vm"', f'problem = "{module}:Problem"'))


@pytest.mark.parametrize("module", ["download.extra", "download.run.extra", "venv.__main__"])
@pytest.mark.parametrize(
    "command",
    [
        "evaluate download",
        "evaluate vm --agent download/run/checkpoints/last",
        "compare download",
        "export weights download/run --name agent",
        "train download/run/config.toml",
        "benchmark download/run/config.toml",
    ],
)
def test_no_command_imports_a_module_that_came_with_a_run(command, module, fails):
    name_as_problem(module)

    assert "--trust-code" in fails(*command.split())


def test_a_run_is_not_trusted_for_being_the_working_folder(fails, monkeypatch):
    name_as_problem("extra")
    monkeypatch.chdir("download/run")

    assert "--trust-code" in fails("evaluate", ".")


def test_naming_an_installed_class_does_not_open_the_working_folder_to_imports():
    RunConfig.load("vm/stable_baselines3:DQN")

    assert "" not in sys.path


@pytest.mark.parametrize(
    "entry",
    [
        'agent_params.network = "download.extra:Network"',
        'agent_params.policy_kwargs.activation_fn = "download.extra:Activation"',
        r"""agent_params.ppo_variants = [['problem="download.extra\u003aProblem"']]""",
        'search."agent_params.optimizer".choices = ["download.extra:Optimizer"]',
    ],
)
def test_every_entry_that_can_name_a_class_is_checked(entry):
    write_atomically("download/shared.toml", f'problem = "vm"\nagent = "two_stage"\n{entry}\n')

    with pytest.raises(allocenv.UserError, match="would run the code in"):
        RunConfig.load("download/shared.toml")


def test_a_model_card_imports_its_module_only_when_it_is_trusted(cli, run):
    cli("export", "weights", run, "--name", "agent", "--out", "download")
    card = json.loads(Path("download/agent.json").read_text())
    card["config"]["problem"] = "download.extra:Problem"
    del card["checksum"]
    write_atomically("download/agent.json", json.dumps(card))

    with pytest.raises(allocenv.UserError, match="trust_code"):
        allocenv.load("download/agent.safetensors")
    assert not MARKER.exists()

    with allocenv.trust_code():
        allocenv.load("download/agent.safetensors")
    assert MARKER.exists()


@pytest.mark.slow
def test_the_command_line_can_trust_a_run(cli):
    name_as_problem("download.extra")

    status, _, _ = cli("--trust-code", "evaluate", "download/run", "--against", "greedy", "--limit", 1)

    assert status == 0
    assert MARKER.exists()


def test_a_users_own_module_in_the_working_folder_needs_no_permission():
    write_atomically("extra.py", MODULE)
    name_as_problem("extra")

    allocenv.load("download/run")

    assert MARKER.exists()


@pytest.mark.parametrize("command", ["train", "tune"])
def test_a_config_does_not_start_from_a_pickle_that_the_user_has_not_named(command, fails, monkeypatch):
    write_atomically("shared.toml", 'problem = "task"\nagent = "maskable_ppo"\ninit = "start.zip"\n')
    Path("start.zip").touch()
    opened = []
    monkeypatch.setattr("allocenv.agents.sb3.model.read_model_file", opened.append)

    assert "pickles can run any code" in fails(command, "shared.toml")
    assert opened == []

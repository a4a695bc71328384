"""Torch takes seconds to import, so a command that runs no network does not import it."""

import shutil
import subprocess
import sys

import pytest

from allocenv.agents.config import RunConfig
from allocenv.agents.config.overrides import flatten_tables
from allocenv.agents.registry import AGENTS, agent_class, agent_settings
from tests.upgrade.specimens import SPECIMENS

STORED = SPECIMENS / "0.16.0"

REFUSING_TORCH = """
import sys

class Refusal:
    def find_spec(name, path, target=None):
        if name == "torch":
            import traceback
            traceback.print_stack()
            sys.stderr.flush()
            __import__("os")._exit(99)

sys.meta_path.insert(0, Refusal)
"""
COMMAND = "from allocenv.cli.app import main; main()"

FUNCTION = "def first(obs):\n    return int(obs['action_mask'].argmax())\n"


def run_without_torch(folder, code, *arguments, status=0):
    words = [sys.executable, "-c", REFUSING_TORCH + code, *arguments]
    process = subprocess.run(words, cwd=folder, capture_output=True, text=True)
    assert process.returncode == status, process.stderr
    return process.stdout + process.stderr


@pytest.mark.slow
def test_compare_on_evaluations_searches_and_runs_of_every_agent(tmp_path):
    shutil.copytree(STORED, tmp_path, dirs_exist_ok=True)

    output = run_without_torch(tmp_path, COMMAND, "compare", "runs", "evaluations", "searches", "--html", "a.html")

    assert "Skipped" not in output
    curves = (tmp_path / "a_curves.csv").read_text()
    assert all(name in curves for name in ("qrdqn", "cma_es", "two_stage", "sibyl"))


@pytest.mark.slow
def test_evaluate_with_a_function_on_the_command_line(tmp_path):
    (tmp_path / "mine.py").write_text(FUNCTION)
    command = "evaluate budget --agent mine:first --against naive,heuristic --limit 2 --set prompts=32 --processes 1"

    assert "mine:first" in run_without_torch(tmp_path, COMMAND, *command.split())


@pytest.mark.slow
def test_evaluate_with_a_function_in_python(tmp_path):
    call = "import allocenv; print(allocenv.evaluate('vm', first, against='naive', limit=2, n_pms=5, max_moves=2))"

    assert "first" in run_without_torch(tmp_path, FUNCTION + call)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "hint"),
    [
        ("train vm --set n_pm=3", "n_pms"),
        ("train vm/ppo --set train.totl_steps=3", "total_steps"),
        ("train task/maskable_ppo --set agent_params.gama=0.5", "gamma"),
        ("train storage/cma_es --set agent_params.stepsize=1", "step_size"),
        ("tune budget --set params.promts=3", "prompts"),
        ("evaluate vm --set n_pm=3", "n_pms"),
    ],
)
def test_the_refusal_of_a_misspelt_setting(tmp_path, command, hint):
    assert f"{hint}`" in run_without_torch(tmp_path, COMMAND, *command.split(), status=2)


@pytest.mark.parametrize("agent", AGENTS)
def test_the_settings_of_a_built_in_agent_are_those_of_its_class(agent):
    settings, trainable = agent_settings(agent), agent_class(agent)

    assert (settings.Params, settings.unused_settings) == (trainable.Params, trainable.unused_settings)
    assert settings.default_settings(settings.Params()) == trainable.default_settings(settings.Params())


def test_a_config_for_display_has_the_settings_of_the_run():
    runs = [file.parent for file in (STORED / "runs" / "budget").rglob("config.toml")]
    assert len(runs) > 5

    for run in runs:
        shown, config = RunConfig.for_display(run), RunConfig.of_run(run)
        assert flatten_tables(shown.to_dict()) == flatten_tables(config.to_dict())

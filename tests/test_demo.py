"""`make demo` trains the recommended configs on all four problems, only more briefly."""

import re
import subprocess
import sys
from importlib.metadata import packages_distributions

import pytest

from allocenv.agents.config import RunConfig
from tests.support.paths import DOCS, ROOT

FILES = sorted((DOCS / "demo").glob("*.toml"))


def test_our_agent_learns_all_four_problems_and_maskable_ppo_one():
    runs = {(config.problem, config.agent) for config in map(RunConfig.load, FILES)}

    assert runs >= {(problem, "two_stage") for problem in ("vm", "storage", "task", "budget")}
    assert "maskable_ppo" in {agent for _, agent in runs}


@pytest.mark.parametrize("file", FILES, ids=lambda file: file.stem)
def test_a_config_has_the_hyperparameters_of_the_recommended_one(file):
    config = RunConfig.load(file)
    recommended = RunConfig.load(f"{config.problem}/{config.agent}")

    assert config.agent_params == recommended.agent_params
    assert config.train.learning_rate == recommended.train.learning_rate * (2 if config.problem == "storage" else 1)
    assert config.train.n_envs == recommended.train.n_envs
    assert config.train.n_eval_episodes is None  # or TensorBoard would name the charts after it, and not share them
    assert config.train.total_steps < recommended.train.total_steps


@pytest.mark.slow
def test_the_environments_compile_with_the_packages_that_are_installed_first():
    """Make ignores a failure of that job, which would only slow the demo down."""
    (named,) = re.findall(r"\(INSTALL\) (numba .*)", (ROOT / "Makefile").read_text())
    their_dependencies = ["numpy", "llvmlite", "cloudpickle", "typing_extensions", "farama_notifications", "packaging"]
    present = {"allocenv", "docs", *named.replace("-", "_").split(), *their_dependencies, *sys.stdlib_module_names}
    absent = dict.fromkeys(packages_distributions().keys() - present)  # None in sys.modules makes an import fail

    script = f"import sys; sys.modules.update({absent}); import docs.demo.compile_environments"
    subprocess.run([sys.executable, "-c", script], cwd=ROOT, check=True)

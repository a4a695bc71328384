"""`make demo` trains the recommended configs on all four problems, only more briefly."""

import re
import subprocess
import sys
from importlib.metadata import packages_distributions

import pytest

from allocenv.agents.config import RunConfig
from allocenv.agents.files.runs import CheckpointInfo
from allocenv.core.reporting.rows import Row
from allocenv.evaluation.results import Results
from docs.demo.finish import demo_overview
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


def test_the_last_table_names_an_agent_without_its_seed_and_step():
    """With them, the name would be so long that the table had no room for the baselines."""
    kinds = {"greedy": "naive", "rule": "heuristic", "two_stage": "pretrained", "ppo-seed0": "yours"}
    costs = dict(zip(kinds, (4.0, 2.0, 1.0, 3.0), strict=True))
    rows = [Row(method, "i0", 9.0, cost, 0.0, 1, True, 0.1, 0.1) for method, cost in costs.items()]
    checkpoints = {"ppo-seed0": (CheckpointInfo(False, 2_560, 6_080, 6_000),)}
    results = Results("vm", "test", "cost", rows, kinds, naive="greedy", rules=("rule",), checkpoints=checkpoints)

    assert demo_overview([results]).rows == [["vm", "cost ↓", "ppo", "4.000", "2.000", "3.000", "1.000"]]


@pytest.mark.slow
def test_the_environments_compile_with_the_packages_that_are_installed_first():
    """Make ignores a failure of that job, which would only slow the demo down."""
    (named,) = re.findall(r"\(INSTALL\) (numba .*)", (ROOT / "Makefile").read_text())
    their_dependencies = ["numpy", "llvmlite", "cloudpickle", "typing_extensions", "farama_notifications", "packaging"]
    present = {"allocenv", "docs", *named.replace("-", "_").split(), *their_dependencies, *sys.stdlib_module_names}
    absent = dict.fromkeys(packages_distributions().keys() - present)  # None in sys.modules makes an import fail

    script = f"import sys; sys.modules.update({absent}); import docs.demo.compile_environments"
    subprocess.run([sys.executable, "-c", script], cwd=ROOT, check=True)

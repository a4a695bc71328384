"""`make demo` trains the recommended configs on all four problems, only more briefly."""

from pathlib import Path

import pytest

from allocenv.agents.config import RunConfig

FILES = sorted((Path(__file__).parents[1] / "docs" / "demo").glob("*.toml"))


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
    assert config.train.total_steps < recommended.train.total_steps

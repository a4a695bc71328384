"""Runs share their baselines and charts exactly if they are validated on the same instances."""

import pytest

from allocenv.agents.config import RunConfig, parse_assignments
from allocenv.agents.training.shared_folder import claim_shared_folder, find_shared_folder, setting_name


@pytest.fixture
def chart_of(tmp_path):
    """A function that claims a config's folder, and returns the name of its charts."""

    def claim(name, *overrides):
        config = RunConfig.load(name, parse_assignments(overrides))
        folder = find_shared_folder(config, tmp_path)
        claim_shared_folder(config, folder)
        return setting_name(config.problem, folder)

    return claim


def test_all_agents_share_the_charts_of_the_default_problem(chart_of):
    assert chart_of("vm") == chart_of("vm/maskable_ppo") == chart_of("vm/vmr2l", "params.n_pms=100") == "vm"


def test_another_validation_is_named_after_what_differs(chart_of):
    assert chart_of("vm", "params.n_pms=20", "train.n_eval_episodes=4") == "vm-n_pms=20,validation=4"


def test_files_of_the_same_name_are_told_apart(chart_of):
    names = [chart_of("vm", f"params.source={folder}/my cluster.json") for folder in ("a", "b", "a")]
    assert names == ["vm-source=a_my_cluster.json", "vm-source=b_my_cluster.json", "vm-source=a_my_cluster.json"]

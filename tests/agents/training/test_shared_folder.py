"""Runs share their baselines and charts exactly if they are validated on the same instances."""

from dataclasses import dataclass

import pytest

import allocenv
from allocenv.agents.config import RunConfig, parse_assignments
from allocenv.agents.training.shared_folder import chart_name, claim_shared_folder, find_shared_folder
from allocenv.agents.training.tensorboard import shown_tag


@dataclass(frozen=True)
class Smaller(allocenv.PROBLEMS["vm"]):
    n_pms: int = 7
    penalty: float = 0.1


@pytest.fixture
def chart_of(tmp_path):
    """A function that claims a config's folder, and returns the name of its charts."""

    def claim(name, *overrides):
        config = RunConfig.load(name, parse_assignments(overrides))
        folder = find_shared_folder(config, tmp_path)
        claim_shared_folder(config, folder)
        return chart_name(config, folder)

    return claim


def test_all_agents_share_the_charts_of_the_default_problem(chart_of):
    assert chart_of("vm") == chart_of("vm/maskable_ppo") == chart_of("vm/vmr2l", "params.n_pms=100") == "vm"


def test_another_validation_is_named_after_what_differs(chart_of):
    assert chart_of("vm", "params.n_pms=20", "train.n_eval_episodes=4") == "vm-n_pms=20,validation=4"


def test_a_variant_shares_the_charts_of_its_control_on_the_same_instances(chart_of):
    variant, control = "tests.support.own_rules:SeesCount", "tests.support.own_rules:CountingTask"

    assert chart_of(variant) == chart_of(control) == control
    assert chart_of(variant, "params.weight=0.5") == chart_of(control, "params.weight=0.5") == f"{control}-weight=0.5"


def test_a_variants_own_parameters_do_not_name_its_charts_but_its_new_defaults_do(chart_of):
    assert chart_of(f"{__name__}:Smaller", "params.penalty=0.5") == chart_of("vm", "params.n_pms=7") == "vm-n_pms=7"


def test_a_metric_with_a_slash_is_charted_under_its_problem():
    assert shown_tag("eval_other/energy/idle", "vm", label=None) == "eval_other/vm/energy/idle"


def test_files_of_the_same_name_are_told_apart(chart_of):
    names = [chart_of("vm", f"params.source={folder}/my cluster.json") for folder in ("a", "b", "a")]
    assert names == ["vm-source=a_my_cluster.json", "vm-source=b_my_cluster.json", "vm-source=a_my_cluster.json"]

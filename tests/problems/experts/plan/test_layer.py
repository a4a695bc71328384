"""Plans against EPLB's on other deployments than the default: nodes, few slots per GPU, very hot experts."""

import json
import math
from pathlib import Path

import numpy as np
import pytest
import torch
from hypothesis import given, settings
from hypothesis import strategies as st
from typer.testing import CliRunner

from allocenv.cli.app import app
from allocenv.problems.experts.balance import imbalance
from allocenv.problems.experts.engine import FewCopies
from allocenv.problems.experts.eplb import eplb
from allocenv.problems.experts.plan.deployment import Deployment
from allocenv.problems.experts.plan.layer import place_from_scratch, place_incrementally
from allocenv.problems.experts.readers.loads import read_loads
from allocenv.problems.experts.readers.placement import PLACEMENT_KEY

CASES = Path(__file__).parents[3] / "data" / "cases" / "budget"
HOT_GROUPS = CASES / "experts_hot_groups.csv"


def run(loads, folder, options, current=None, fails=False):
    """Return what the command prints, on one line, or its error."""
    arguments = ["plan", "experts", "--input", str(loads), "--out", str(folder), *options.split()]
    if current is not None:
        (folder / "current.json").write_text(json.dumps(np.asarray(current).tolist()))
        arguments += ["--current", str(folder / "current.json")]
    result = CliRunner().invoke(app, arguments)
    assert bool(result.exit_code) == fails, result.output
    return str(result.exception) if fails else " ".join(result.output.split())


def written(folder):
    return np.array(json.loads((folder / "placement.json").read_text())[PLACEMENT_KEY])


def duplicates(placement, gpus):
    return sum(len(experts) - len(set(experts)) for experts in placement.reshape(gpus, -1).tolist())


def assert_valid(placement, experts, deployment):
    groups = (placement * deployment.groups // experts).reshape(deployment.nodes, -1)
    assert set(placement) == set(range(experts))
    assert sorted(group for node in groups for group in set(node)) == list(range(deployment.groups))


def assert_as_good_as_eplb(loads, placements, deployment):
    gpus = deployment.gpus
    for layer, placement in zip(loads, placements, strict=True):
        assert_valid(placement, len(layer), deployment)
        assert duplicates(placement, gpus) == 0
        assert imbalance(layer, placement, gpus) <= imbalance(layer, eplb(layer, *deployment), gpus) + 0.02


@pytest.mark.parametrize(
    ("case", "options", "deployment"),
    [
        ("experts_first_plan.csv", "--gpus 72 --spare 32", Deployment(288, 72)),
        ("experts_first_plan.csv", "--gpus 144 --spare 32 --max-copies 288", Deployment(288, 144)),
        ("experts_one_very_hot.csv", "--gpus 32 --spare 32", Deployment(288, 32)),
        ("experts_hot_groups.csv", "--gpus 32 --groups 8 --nodes 4", Deployment(256, 32, 8, 4)),
    ],
)
def test_with_free_copies_a_plan_is_as_good_as_eplbs(case, options, deployment, tmp_path):
    assert "Warning" not in run(CASES / case, tmp_path, options)
    assert_as_good_as_eplb(read_loads(CASES / case)[0], written(tmp_path), deployment)


def test_few_experts_with_many_copies_are_placed_as_well_as_by_eplb():
    loads = np.random.default_rng(0).lognormal(sigma=1.5, size=(60, 16))
    deployment = Deployment(24, 8)
    assert_as_good_as_eplb(loads, [place_from_scratch(layer, deployment) for layer in loads], deployment)


def test_an_engine_separates_hot_groups_unless_its_limit_is_strict():
    class Strict(FewCopies):
        tolerance = first_tolerance = math.inf

    loads = torch.from_numpy(read_loads(HOT_GROUPS)[0])
    placement = torch.arange(256).repeat(len(loads), 1)
    assert (Strict.rebalance_experts(loads, 256, 8, 4, 32, placement) != placement).sum(dim=1).max() <= 64

    for _ in range(5):
        placement = FewCopies.rebalance_experts(loads, 256, 8, 4, 32, placement)
    assert_as_good_as_eplb(loads.numpy(), placement.numpy(), Deployment(256, 32, 8, 4))
    assert torch.equal(FewCopies.rebalance_experts(loads, 256, 8, 4, 32, placement), placement)


def test_the_command_keeps_its_limit_and_says_where_more_copies_help(tmp_path):
    current = np.tile(np.arange(256), (4, 1))
    assert "--max-copies 256 places them from scratch" in run(
        HOT_GROUPS, tmp_path, "--gpus 32 --groups 8 --nodes 4", current
    )
    assert (written(tmp_path) != current).sum(axis=1).max() <= 64


@settings(max_examples=40)
@given(st.integers(0, 10_000), st.integers(1, 48), st.sampled_from([1, 2, 4]))
def test_incremental_plans_keep_the_limit_and_the_groups_and_add_no_duplicates(seed, limit, nodes):
    before, loads = np.random.default_rng(seed).lognormal(sigma=1.5, size=(2, 32))
    deployment = Deployment(48, 8, 4, nodes)
    current = eplb(before, *deployment)
    placement = place_incrementally(loads, current, deployment, limit)

    assert_valid(placement, 32, deployment)
    assert np.count_nonzero(placement != current) <= limit
    assert duplicates(placement, 8) <= duplicates(current, 8)
    assert imbalance(loads, placement, 8) <= imbalance(loads, current, 8) + 0.02


def test_flaws_of_the_present_placement_are_listed_and_repaired(tmp_path):
    loads = tmp_path / "loads.csv"
    loads.write_text("900,900,900,900\n")
    output = run(loads, tmp_path, "--gpus 2", [[0, 0, 1, 2, 2, 3]])
    assert output.startswith("Warning: Slots that repeat an expert of their GPU: 2 now, 0 after the plan.")

    options = "--gpus 2 --groups 2 --nodes 2"
    assert "on several nodes" in run(loads, tmp_path, options, [[0, 2, 1, 3]])
    assert_valid(written(tmp_path)[0], 4, Deployment(4, 2, 2, 2))
    assert "--max-copies: expected 4" in run(loads, tmp_path, f"{options} --max-copies 1", [[0, 2, 1, 3]], fails=True)


def test_a_tiny_gain_is_not_worth_a_copy(tmp_path):
    (tmp_path / "loads.csv").write_text("9000,1001,1000,1000\n")
    assert "No rebalance recommended" in run(tmp_path / "loads.csv", tmp_path, "--gpus 2", [[0, 1, 2, 3]])


def test_loads_of_one_rank_get_a_warning_and_no_promise(tmp_path):
    output = run(CASES / "experts_one_rank.json", tmp_path, "--gpus 16")
    assert "240 of the 256 experts of a layer have no tokens" in output
    assert "falls by" not in output


@pytest.mark.parametrize(
    ("text", "warning"),
    [
        ("900,800,700,600,500,400,0,0", "2 of the 8 experts"),
        ("0,0,0,0\n900,800,700,600\n0,0,0,0", "1 later layers have no tokens"),
        ("9,8,7,8", "With 8 tokens per GPU"),
    ],
)
def test_other_incomplete_loads_get_a_warning(text, warning, tmp_path):
    (tmp_path / "loads.csv").write_text(text)
    assert warning in run(tmp_path / "loads.csv", tmp_path, "--gpus 4")


def test_counts_of_several_ranks_are_added(tmp_path):
    (tmp_path / "loads.csv").write_text("rank,layer,expert,tokens\n0,0,0,5\n0,0,1,1\n1,0,1,7\n")
    assert read_loads(tmp_path / "loads.csv")[0].tolist() == [[5, 8]]


@pytest.mark.parametrize(
    ("options", "message"),
    [("--nodes 4", "divides the 1 groups"), ("--groups 7", "divides the 256 experts"), ("--spare 32", "expected 0")],
)
def test_options_that_cannot_be_kept_are_refused(options, message, tmp_path):
    assert message in run(HOT_GROUPS, tmp_path, f"--gpus 32 {options}", [range(256)] * 4, fails=True)

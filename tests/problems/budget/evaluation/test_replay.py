"""The replay of a real run: the same draws for all rules, results that add up, and the promises on held-out prompts."""

import numpy as np
import pytest

from allocenv.evaluation.comparisons import compare
from allocenv.problems.budget.evaluation.comparison import compare_rules
from allocenv.problems.budget.evaluation.replay import ReplaySettings, replay
from allocenv.problems.budget.readers.real_run import read_real_run, tuning_half
from allocenv.problems.budget.readers.success_rates import smooth_rates
from allocenv.problems.budget.solvers.rules.registry import RULES


@pytest.fixture(scope="module")
def rates():
    rng = np.random.default_rng(0)
    start = rng.normal(-1, 2.5, 60)
    return 1 / (1 + np.exp(-start[:, None] - np.linspace(0, 1.2, 12)))


def replayed(rates, rules, seeds=1, **settings):
    """Rule -> metric -> one value per seed."""
    rows = compare(compare_rules(rates, rules, ReplaySettings(**settings)), seeds=seeds).rows
    return {
        name: {metric: np.array([row.metrics[metric] for row in rows if row.method == name]) for metric in first}
        for name, first in {row.method: row.metrics for row in rows}.items()
    }


def test_every_rule_is_measured(rates):
    results = replayed(rates, RULES, batch=25)
    assert set(results) == set(RULES)
    uniform, best = results["uniform"], results["oracle_exact"]
    assert (uniform["gap"] == 0).all()
    assert (best["gap"] == 1).all()
    assert uniform["prompts"] == pytest.approx(uniform["rollouts"])
    for name, metrics in results.items():
        if name != "dapo":
            assert ((metrics["spent"] > 0.5) & (metrics["spent"] <= 1)).all()
            assert (metrics["value"] <= best["value"] * 1.1).all()


def test_dapo_fills_its_batch_and_pays_for_it(rates):
    results = replayed(rates, ["dapo"], seeds=2, batch=25)
    dapo, uniform = results["dapo"], results["uniform"]
    assert dapo["trained"].tolist() == [1, 1]
    assert dapo["prompts"] == pytest.approx([1, 1], abs=0.05)
    assert dapo["spent"] == pytest.approx(1 / uniform["prompts"], rel=0.1)
    assert (dapo["value"] > 1.2 * uniform["value"]).all()
    assert (abs(dapo["gap"]) < 0.5).all()  # for as many rollouts it is worth what equal groups are


def test_uniform_metrics_are_the_formula(rates):
    p = rates[:, 2:]
    both = 1 - p**8 - (1 - p) ** 8
    metrics = replay(rates, "uniform")
    assert metrics.effective_prompts == pytest.approx(both.mean())
    assert metrics.value == pytest.approx((p * (1 - p) ** 2 * both).mean())
    assert metrics.hard_solved == pytest.approx(((1 - (1 - p) ** 8) * (p < 0.1)).sum() / 10)


def test_the_same_seed_gives_the_same_metrics_whatever_else_is_measured(rates):
    one = replayed(rates, ["rasch"])["rasch"]
    assert one == replayed(rates, ["gvm", "posterior", "rasch"])["rasch"]


def test_nothing_to_replay_is_refused(rates):
    for bad in (rates[:, :2], rates[:0]):
        with pytest.raises(ValueError, match=r"\[P, V\]"):
            compare_rules(bad)


@pytest.mark.parametrize("group", [2, 128])
def test_a_group_size_that_leaves_no_gap_to_close_is_refused(rates, group):
    with pytest.raises(ValueError, match=f"--group: expected more than 2 and fewer than 128.*got {group}"):
        compare_rules(rates, settings=ReplaySettings(group=group))


@pytest.mark.data
def test_posteriors_close_the_gap_on_prompts_that_tuned_nothing():
    run = read_real_run()
    held_out = smooth_rates(run.correct)[~tuning_half(run)][:, :46]
    results = replayed(held_out, ["knapsack_rl", "posterior", "rasch"])
    uniform = results["uniform"]
    assert results["knapsack_rl"]["gap"].mean() < 0.6
    assert results["rasch"]["gap"].mean() >= 0.8
    for name in ("posterior", "rasch"):
        assert results[name]["rollouts"].mean() >= 0.75
        assert results[name]["prompts"].mean() >= uniform["prompts"].mean()
        assert results[name]["hard_solved"].mean() > uniform["hard_solved"].mean()

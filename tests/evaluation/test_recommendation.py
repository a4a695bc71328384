"""One function names the method to use, and every command says what it has named."""

from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from scipy.stats import ttest_1samp

from allocenv.agents.data.exposure import Exposure
from allocenv.agents.files.runs import CheckpointInfo
from allocenv.core.reporting.rows import Row
from allocenv.evaluation.analysis.recommendation import describe_recommendation, recommend
from allocenv.evaluation.conclusion.answer import print_answer
from allocenv.evaluation.report.html import SavedEvaluation, render_report
from allocenv.evaluation.results import Results
from allocenv.utils.display.console import printed_text

#: The usable methods, from the simplest to the most laborious
USABLE = {"greedy": "naive", "rule": "rule", "other_rule": "rule", "pretrained": "pretrained", "mine": "yours"}
KINDS = USABLE | {"oracle_best": "oracle", "annealing": "search", "mine_beam": "yours"}
EFFORT = {"greedy": 0, "rule": 0, "other_rule": 0, "pretrained": 1, "mine": 2}

FINE_TUNED = CheckpointInfo(True, 9, 9, 9, has_init=True, is_from_pretrained=True)


def results_of(**costs_by_method):
    rows = [
        Row(method, f"i{index}", 200.0, float(cost), -np.inf, 1, True, 0.1, 0.1)
        for method, costs in costs_by_method.items()
        for index, cost in enumerate(costs)
    ]
    kinds = {method: KINDS[method] for method in costs_by_method}
    return Results("vm", "test", "cost", rows, kinds, naive="greedy", rules=("rule",))


@st.composite
def cost_tables(draw):
    """Draw each method's costs, positive or negative. Leads range from far below the noise to far above it."""
    rng = np.random.default_rng(draw(st.integers(0, 10**6)))
    n_instances = draw(st.sampled_from([1, 2, 3, 10]))
    level, spread, noise = (draw(st.sampled_from(each)) for each in ([100, -100], [0.3, 3, 20], [0.01, 1, 10]))
    return {method: level + spread * rng.normal() + noise * rng.normal(size=n_instances) for method in KINDS}


def is_clearly_lower(costs, other_costs):
    if len(costs) == 1:
        return costs[0] <= other_costs[0] - 0.01 * abs(other_costs[0])
    return costs.mean() < other_costs.mean() and ttest_1samp(costs - other_costs, 0).pvalue < 0.05


@given(cost_tables())
def test_no_usable_row_is_clearly_ahead_of_the_recommended_one_and_a_tie_goes_to_the_simpler(costs):
    chosen = recommend(results_of(**costs)).method.method

    def is_beaten(method):
        return any(is_clearly_lower(costs[rival], costs[method]) for rival in USABLE)

    best_baseline = min((method for method in USABLE if EFFORT[method] == 0), key=lambda method: costs[method].mean())
    assert chosen in USABLE
    assert not is_beaten(chosen)
    assert chosen == best_baseline or is_beaten(best_baseline)
    assert all(costs[chosen].mean() <= costs[method].mean() for method in USABLE if EFFORT[method] <= EFFORT[chosen])


@given(
    cost_tables(),
    st.sampled_from([{"warnings": {"mine": "TRAINED ON THESE"}}, {"exposures": {"mine": Exposure.VALIDATED}}]),
)
def test_an_unfair_test_names_nothing_and_says_why(costs, unfairness):
    results = replace(results_of(**costs), **unfairness)

    assert recommend(results).method is None
    assert describe_recommendation(results).startswith("No method can be recommended, since")


@given(cost_tables(), st.sampled_from([Exposure.VALIDATED, Exposure.TRAINED]))
def test_an_exposed_pretrained_row_changes_no_advice_among_the_others(costs, exposure):
    with_row = replace(results_of(**costs), exposures={"pretrained": exposure})
    del costs["pretrained"]

    assert describe_recommendation(with_row) == describe_recommendation(results_of(**costs))


@pytest.mark.parametrize(
    ("mine", "pretrained", "sentence"),
    [
        (80, 92, "Fine-tuning helped: the new agent is 13.0% better than the pretrained agent. Use mine: it is 20.0%"),
        (92, 92, "Fine-tuning did not help. Use the pretrained agent: it is 8.0% better than the heuristic rule."),
        (91.5, 92, "Fine-tuning brought no clear gain. Use the pretrained agent: it is 8.0% better than the heuristic"),
        (
            99.7,
            120,
            "Fine-tuning helped: the new agent is 16.9% better than the pretrained agent. "
            "Use the heuristic rule, which is simpler: your agent is 0.3% better, but the difference counts as a tie.",
        ),
        (114, 110, "Fine-tuning did not help. Use the heuristic rule: your agent is 14.0% worse."),
    ],
)
def test_the_sentence_has_the_method_and_a_percentage(mine, pretrained, sentence):
    results = results_of(greedy=[150], rule=[100], pretrained=[pretrained], mine=[mine])

    assert describe_recommendation(replace(results, checkpoints={"mine": (FINE_TUNED,)})).startswith(sentence)


def test_an_agent_is_not_recommended_from_a_table_without_the_heuristic():
    assert recommend(results_of(greedy=[150], mine=[80])).method is None


@pytest.mark.slow
def test_train_evaluate_and_the_report_give_the_same_advice():
    results = results_of(greedy=[90, 91], rule=[100, 101], mine=[95, 96.01])  # two equal differences prove nothing
    sentence = "Use the naive baseline greedy: your agent is 5.5% worse"

    assert sentence in printed_text(lambda console: print_answer(console, results, "two files", {"mine": "runs/mine"}))
    assert sentence in str(results)
    assert sentence in render_report([SavedEvaluation(results, Path())])


@pytest.mark.parametrize("rules", [("rule",), ()])
def test_the_answer_has_a_caution_only_if_the_setting_has_no_heuristic(rules):
    results = replace(results_of(greedy=[150], mine=[80], **{rule: [100] for rule in rules}), rules=rules)

    answer = printed_text(lambda console: print_answer(console, results, "one file", {}))

    assert ("no heuristic to compare with" in answer) == (not rules)

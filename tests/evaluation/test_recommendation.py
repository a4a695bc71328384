"""One function names the method to use, and every command says what it has named."""

from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from scipy.stats import ttest_1samp

import allocenv
from allocenv.agents.data.exposure import Exposure
from allocenv.agents.files.runs import CheckpointInfo
from allocenv.core.instances import origin
from allocenv.core.reporting.rows import Row
from allocenv.evaluation.analysis.advice import describe_recommendation
from allocenv.evaluation.analysis.recommendation import recommend
from allocenv.evaluation.analysis.summary import choose_reference
from allocenv.evaluation.report.html import SavedEvaluation, render_report
from allocenv.evaluation.results import Results
from allocenv.utils.errors import UserError
from allocenv.utils.notes import Note, Weight

#: The usable methods, from the simplest to the most laborious
USABLE = {
    "greedy": "naive",
    "rule": "heuristic",
    "other_rule": "heuristic",
    "pretrained": "pretrained",
    "mine": "yours",
}
KINDS = USABLE | {"oracle_best": "oracle", "annealing": "search", "mine_beam": "yours"}
BASELINES = ("greedy", "rule", "other_rule")
AGENTS = ("pretrained", "mine")

FINE_TUNED = CheckpointInfo(True, 9, 9, 9, has_init=True, start_row="pretrained")


def results_of(**costs_by_method):
    rows = [
        Row(method, f"i{index}", 200.0, float(cost), -np.inf, 1, True, 0.1, 0.1)
        for method, costs in costs_by_method.items()
        for index, cost in enumerate(costs)
    ]
    kinds = {method: KINDS[method] for method in costs_by_method}
    results = Results("vm", "test", "cost", rows, kinds, naive="greedy", rules=("rule",), origin=origin.SUPPLIED)
    return replace(results, searches={"mine_beam": "mine"})


def around(mean, spread=0.01):
    """Return the costs of three instances."""
    return [mean - spread, mean, mean + spread]


@st.composite
def cost_tables(draw):
    """Draw each method's costs, positive or negative. Leads range from far below the noise to far above it."""
    rng = np.random.default_rng(draw(st.integers(0, 10**6)))
    n_instances = draw(st.sampled_from([1, 2, 3, 10]))
    level, spread, noise = (draw(st.sampled_from(each)) for each in ([100, -100], [0.3, 3, 20], [0.01, 1, 10]))
    return {method: level + spread * rng.normal() + noise * rng.normal(size=n_instances) for method in KINDS}


def lead_interval(costs, other_costs, level=0.95):
    """Return the interval of the lead, as a fraction of the other costs."""
    if len(costs) == 1:
        return -np.inf, np.inf
    return np.array(ttest_1samp(other_costs - costs, 0).confidence_interval(level)) / abs(other_costs.mean())


@given(cost_tables())
def test_an_agent_needs_a_significant_lead_and_a_baseline_needs_every_gain_to_be_ruled_out(costs):
    chosen = recommend(results_of(**costs)).method

    baseline = min(BASELINES, key=lambda method: costs[method].mean())
    leads = {agent: lead_interval(costs[agent], costs[baseline]) for agent in AGENTS}
    is_ahead = {agent: lead_interval(costs[agent], costs[baseline], 1 - 0.05 / len(AGENTS))[0] > 0 for agent in AGENTS}
    best_agent = min(AGENTS, key=lambda method: costs[method].mean())

    if all(low <= 0 and high < 0.01 for low, high in leads.values()):
        assert chosen.method == baseline
    elif is_ahead[best_agent]:
        assert chosen.method in AGENTS
    else:
        assert chosen is None or chosen.method in AGENTS

    if chosen is not None and chosen.method in AGENTS:
        assert is_ahead[chosen.method]


@given(cost_tables(), st.integers(0, 10**6), st.sampled_from([0.001, 0.05, 0.5]))
def test_no_other_method_is_named_if_the_agent_leads_by_over_one_per_cent_on_every_instance(costs, seed, spread):
    best_of_others = np.min([costs[method] for method in USABLE if method != "mine"], axis=0)
    largest = np.abs([costs[method] for method in USABLE]).max(axis=0)
    leads = 0.0101 + np.random.default_rng(seed).exponential(spread, len(largest))

    chosen = recommend(results_of(**costs | {"mine": best_of_others - leads * largest})).method

    assert chosen is None or chosen.method == "mine"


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
    ("mine", "pretrained", "advice"),
    [
        (
            around(80, 1),
            around(92),
            "Fine-tuning helped: the new agent is 13.0% better than the pretrained agent. "
            "Use mine: it is 20.0% better than the heuristic rule.",
        ),
        (
            around(92),
            around(92),
            "The new agent is equal to the pretrained agent, which leaves open whether fine-tuning helped. "
            "Use the pretrained agent: it is 8.0% better than the heuristic rule.",
        ),
        (
            around(90, 2),
            around(92),
            "The new agent is 2.2% better than the pretrained agent, which leaves open whether fine-tuning helped. "
            "Use mine: it is 10.0% better than the heuristic rule.",
        ),
        (
            around(99.8, 0.19),  # without an exact tie, which would be no evidence
            around(100.1),
            "Fine-tuning did not help. "
            "Use the heuristic rule, which is simpler: your agent is 0.2% better, and the data rules out a gain of 1%.",
        ),
        (around(114, 1), around(110), "Fine-tuning did not help. Use the heuristic rule: your agent is 14.0% worse."),
    ],
)
def test_the_advice_has_the_method_and_a_percentage(mine, pretrained, advice):
    results = results_of(greedy=3 * [150], rule=3 * [100], pretrained=pretrained, mine=mine)

    assert describe_recommendation(replace(results, checkpoints={"mine": (FINE_TUNED,)})) == advice


@pytest.mark.parametrize(
    ("mine", "finding", "n_needed"),
    [
        ([80], "20.0% better than the heuristic rule, on a single instance", 10),
        ([130], "30.0% worse than the heuristic rule, on a single instance", 10),
        ([98.8, 93], "4.1% better than the heuristic rule, which is not significant on 2 instances", 10),
        (10 * [90, 108], "1.0% better than the heuristic rule, which is not significant on 20 instances", 670),
    ],
)
def test_with_too_little_data_the_advice_gives_the_lead_and_what_would_settle_it(mine, finding, n_needed):
    rule = 100 + 1e-6 * np.arange(len(mine))
    results = results_of(rule=rule, mine=mine)

    assert describe_recommendation(results) == (
        f"There is too little data to decide: mine is {finding}. "
        f"To settle it, evaluate on about {n_needed} independent files, with --instances FOLDER."
    )
    assert describe_recommendation(replace(results, has_more=True)).endswith(f"with --limit {n_needed}.")


def test_a_problem_can_say_which_files_would_settle_the_choice():
    results = replace(results_of(rule=[100], mine=[80]), more_data_hint="Take other disks.")

    assert describe_recommendation(results).endswith("with --instances FOLDER. Take other disks.")


@pytest.mark.parametrize(("mine", "chosen"), [(80, "mine"), (100, "the heuristic rule"), (120, "the heuristic rule")])
def test_a_problems_caveat_precedes_every_choice(mine, chosen):
    results = replace(results_of(rule=3 * [100], mine=around(mine)), advice_caveat="On paper")

    assert describe_recommendation(results).startswith(f"On paper, use {chosen}")


def test_many_pieces_of_one_recording_or_many_seeds_are_too_little_data():
    results = results_of(rule=3 * [100], mine=around(80))
    one_instance = [replace(row, instance="i0", seed=int(row.instance[1])) for row in results.rows]

    assert recommend(results).method.method == "mine"
    assert recommend(replace(results, sources=dict.fromkeys(results.labels, "disk"))).method is None
    assert recommend(replace(results, rows=one_instance)).method is None


def test_more_seeds_are_advised_if_the_training_runs_differ_more_than_the_instances():
    results = results_of(rule=3 * [100], mine=around(90))
    second_run = [replace(row, run=1, objective=row.objective + 9) for row in results.rows if row.method == "mine"]

    assert describe_recommendation(replace(results, rows=[*results.rows, *second_run])).endswith("with --seeds 4.")


@pytest.mark.parametrize("data", [origin.SYNTHETIC, origin.REAL, origin.SEMI_SYNTHETIC])
def test_our_own_test_sets_get_no_advice(data):
    assert describe_recommendation(replace(results_of(rule=3 * [100], mine=around(80)), origin=data)) == ""


def test_an_agent_is_not_recommended_from_a_table_without_the_heuristic():
    assert recommend(results_of(greedy=[150], mine=[80])).method is None


@pytest.mark.slow
def test_the_terminal_and_the_report_give_the_same_advice():
    results = results_of(greedy=[90, 91], rule=[100, 101], mine=[95, 96.01])  # two equal differences prove nothing
    sentence = "Use the naive baseline greedy: your agent is 5.5% worse"

    assert sentence in str(results)
    assert sentence in render_report([SavedEvaluation(results, Path())])


@pytest.mark.parametrize(
    ("losses", "chosen"),
    [
        ([0, 0], None),
        ([0, 0, 0, 0, 0], None),
        ([0, 0, 0.01], None),
        ([0, 0, 0, 0, 0, 0], "rule"),
        ([0, 0.01, 0.02, 0.03], "rule"),
        ([0, 50, 50, 50, 50], "rule"),
    ],
)
def test_a_few_exact_ties_rule_out_nothing(losses, chosen):
    costs = 100.0 + np.arange(len(losses))

    method = recommend(results_of(greedy=2 * costs, rule=costs, mine=costs + losses)).method

    assert (method and method.method) == chosen


@pytest.mark.parametrize("weight", Weight)
def test_only_an_objection_stops_the_advice(weight):
    results = results_of(greedy=around(9), rule=around(5), mine=around(1, spread=0.02))

    recommendation = recommend(replace(results, notes=(Note("the data is odd.", weight),)))

    assert (recommendation.method is None) == (weight is Weight.OBJECTION)


def test_a_role_stands_for_its_method_as_the_reference():
    results = results_of(greedy=around(9), rule=around(5), mine=around(1))

    assert [choose_reference(results, word) for word in ("naive", "heuristic", "mine")] == ["greedy", "rule", "mine"]
    with pytest.raises(UserError, match="got 'pretrained'"):
        choose_reference(results, "pretrained")


def test_no_agent_is_recommended_on_the_proxy_objective_of_the_budget():
    results = results_of(greedy=around(150), rule=around(100), mine=around(80, spread=0.5))

    assert describe_recommendation(results).startswith("Use mine")
    assert "is a proxy" in describe_recommendation(replace(results, objective=allocenv.PROBLEMS["budget"].maximises))


def test_the_lead_of_several_seeds_is_called_their_mean():
    results = results_of(greedy=around(150), rule=around(100), mine=around(80, spread=0.5))
    second_seed = [replace(row, run=1, objective=row.objective + 0.2) for row in results.rows_of("mine")]

    assert describe_recommendation(replace(results, rows=[*results.rows, *second_seed]), {"mine": "runs/a-seed0"}) == (
        "Use mine: on average, its 2 seeds are 19.9% better than the heuristic rule. "
        "In validation, the best of them is runs/a-seed0."
    )

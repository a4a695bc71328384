"""The figures and verdicts in the README and on the pages that it links to are those of the stored results."""

import json

import numpy as np
import pytest

from allocenv.core.reporting.statistics import Interval, difference_interval
from allocenv.evaluation.files.result_files import read_results
from benchmarks.clusters import changing
from benchmarks.pages import knapsack_claim, online_agents, readme_table, recorded_systems, scarce_fleet
from benchmarks.pages.marks import ROOT, STORED
from benchmarks.smollm import forecast
from benchmarks.smollm import report as smollm
from benchmarks.smollm.runs import MAIN_RATE, STORED_RUNS, read_runs
from benchmarks.smollm.trials import FORECASTS

README = (ROOT / "README.md").read_text("utf-8")


def mean_objectives(name):
    return read_results(STORED / name).to_pandas().objective


def on_recorded_system(name):
    """Return the pretrained agent's cost minus the best heuristic's, and the latter."""
    figures = json.loads(recorded_systems.FIGURES_FILE.read_text("utf-8"))[name]
    methods = figures["methods"]
    return Interval(*methods["pretrained"]["difference"]), np.mean(methods[figures["heuristic"]]["costs"])


def accuracies(measure, *methods):
    """Return each method's accuracies on the language model, on the seeds that all of them have."""
    comparison = smollm.Comparison(read_runs(STORED_RUNS), MAIN_RATE, methods)
    return [comparison.values(method, smollm.ACCURACIES[measure]) for method in methods]


def test_the_agent_leads_on_googles_clusters():
    difference, _ = on_recorded_system("google-chunks")

    assert difference.high < 0
    assert "beat the best heuristic on Google's" in README


def test_the_agent_ties_on_emergency_calls():
    assert readme_table.difference_or_tie(*on_recorded_system("san-francisco")) == "tie"


def test_the_agent_trails_on_disks_but_not_significantly():
    difference, _ = on_recorded_system("hosting-placement")

    assert difference.low < 0 < difference.mean


def test_a_heuristic_beats_both_agents_on_the_language_model():
    retry, equal_groups, agent, rounds = accuracies("mean greedy", "retry", "equal_3", "agent", "rounds")

    assert difference_interval(retry - rounds).low > 0
    assert difference_interval(rounds - equal_groups).low > 0
    assert difference_interval(equal_groups - agent).low > 0


def test_eleven_of_the_twelve_forecast_samplers_lost():
    has_lost = [forecast.real_gain(sampler)[0].mean < 0 for sampler in FORECASTS]

    assert (sum(has_lost), len(has_lost)) == (11, 12)
    assert "Eleven of the twelve lost" in (ROOT / "docs" / "results" / "budget.md").read_text("utf-8")


def test_the_agent_leads_planning_anew_on_a_changing_cluster():
    gains = changing.stored_gains(max(changing.RATES))
    lead = changing.final_lead(gains, changing.AGENT, changing.PLANNING_ANEW)

    assert lead.low > 0


def test_vmr2l_comes_within_a_percent_of_the_optimum():
    rates = mean_objectives("vm-instances")

    assert rates["vmr2l"] < 1.01 * rates["exact"]


@pytest.mark.parametrize("agent", ["sibyl", "harmonia"])
def test_neither_storage_paper_clearly_beats_the_caching_rule_in_its_own_setting(agent):
    assert online_agents.ratio(agent, agent, "cde").high > 1


@pytest.mark.parametrize("method", ["page_value", "page_value untrained", "heat"])
@pytest.mark.parametrize("rule", ["cde", "lru"])
def test_given_idle_time_our_methods_halve_the_latency_of_the_caching_rules(method, rule):
    assert online_agents.ratio("harmonia", method, rule).mean == pytest.approx(0.5, abs=0.05)


def test_the_task_paper_beats_the_genetic_algorithm_only_with_our_changes():
    earned = mean_objectives("task-members")

    assert earned["preassign_sac"] < earned["greedy"] < earned["round_genetic"] < earned["preassign"]


def test_knapsack_rl_gets_more_useful_rollouts_but_no_higher_accuracy():
    for figures in knapsack_claim.stored_figures().values():
        knapsack_rl, usual = (np.mean(figures[method]["effective_gradients"]) for method in ("knapsack_rl", "equal_8"))
        assert knapsack_rl > usual

    knapsack_rl, usual = accuracies("mean greedy", "knapsack_rl", "equal_8")
    assert knapsack_rl.mean() <= usual.mean()


def test_retrying_gains_two_points_of_accuracy():
    retry, equal_groups = accuracies("mean greedy", "retry", "equal_3")
    points = difference_interval(100 * (retry - equal_groups))

    assert points.low > 0
    assert round(points.mean) == 2


def test_matching_beats_the_agent_with_a_scarce_fleet():
    rows = json.loads(scarce_fleet.ROWS_FILE.read_text("utf-8"))
    verdicts = [net_value.split()[-1] for _, method, *_, net_value in rows if method == "pretrained"]

    assert verdicts == ["worse"] * len(scarce_fleet.KINDS)


def test_the_index_needs_half_of_the_tokens():
    rows = read_results(STORED / "voting-curves").rows
    ratios = [row.metrics["token_ratio"] for row in rows if row.method == "index"]

    assert np.mean(ratios) == pytest.approx(0.5, abs=0.03)

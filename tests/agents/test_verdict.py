"""The last word of a training is a verdict on fresh instances, and agrees with an evaluation on them."""

import numpy as np
import pytest

import allocenv
from allocenv.agents.training.baselines import Baselines
from allocenv.agents.training.conclusion import (
    FreshCosts,
    advice_against,
    has_clear_lead,
    play_fresh,
    verdict_table,
    verdict_text,
)
from allocenv.agents.training.validation import Validation
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.core.solving.rollout import rollout
from allocenv.heuristics import first_fit
from tests.support.machines import Machines
from tests.support.training import SMALL_PARAMS

N_INSTANCES = 6
NOISE = np.array([0.01, -0.01] * 3)


COSTS = np.full(N_INSTANCES, 10.0)


def conclusion_for(naive_excess, rule_excess, label=ObjectiveLabel("delay")):  # noqa: B008 (a tuple)
    """Return an agent's text and whether it leads, given how much more the naive method and the rule cost."""
    baseline_costs = {"naive": COSTS + naive_excess, "rule": COSTS + rule_excess + NOISE}
    text = verdict_text(COSTS, Baselines(naive="naive", rule="rule"), baseline_costs, label)
    return text, has_clear_lead(COSTS, baseline_costs)


@pytest.mark.parametrize(
    ("rule_excess", "verdict", "difference", "score"),
    [
        (0.5, "better than", "10.50: a difference of -4.76 % ± 0.14", "2.00 ± 0.03"),
        (0.008, "not clearly different from", "10.01: a difference of -0.08 % ± 0.15", "1.01 ± 0.01"),
        (-1.0, "worse than", "9.000: a difference of +11.11 % ± 0.16", "0.50 ± 0.01"),
    ],
)
def test_the_verdict_follows_the_interval_and_gives_the_difference_in_per_cent(rule_excess, verdict, difference, score):
    text, has_lead = conclusion_for(naive_excess=1.0, rule_excess=rule_excess)

    assert text.splitlines() == [
        f"On 6 fresh instances, which validation did not use, the agent is {verdict} rule.",
        f"Its objective there is 10.00, against {difference}.",
        f"Its score is {score}. ± is half the 95 % interval.",
    ]
    assert has_lead == (verdict == "better than")


def test_a_verdict_shows_only_the_instances_that_the_opponent_has_played_too():
    baseline_costs = {"naive": COSTS - 1 + NOISE, "rule": np.tile(COSTS + 9, 2)}
    costs = np.append(COSTS, COSTS - 8)

    text = verdict_text(costs, Baselines(naive="naive", rule="rule"), baseline_costs, ObjectiveLabel("delay"))

    assert text.startswith("On 6 fresh instances")
    assert "worse than naive.\nIts objective there is 10.00, against 9.000" in text


@pytest.mark.parametrize(
    ("costs", "beginning"),
    [
        (COSTS - 1, None),
        (COSTS + 0.005, None),
        (COSTS + 1, "Use rule for now"),
        (np.append(COSTS[1:] - 1, np.inf), "Do not use an agent yet"),
    ],
)
def test_an_agent_is_not_recommended_if_it_is_invalid_or_significantly_behind(costs, beginning):
    baseline_costs = {"naive": COSTS + 5, "rule": COSTS + NOISE}

    advice = advice_against(costs, Baselines(naive="naive", rule="rule"), baseline_costs, ObjectiveLabel("delay"))

    assert (advice and advice.partition(",")[0]) == beginning


@pytest.mark.parametrize(
    ("agent_cost", "rule_cost", "objectives"),
    [
        (12_345.678, 1.25, ["12345.678", "1.250"]),
        (1.25, 12_345.678, ["1.250", "12345.678"]),
        (250, 0, ["250.0", "0.0"]),
    ],
)
def test_neither_the_agent_nor_the_rule_loses_its_digits_beside_the_other(agent_cost, rule_cost, objectives):
    fresh = FreshCosts({"agent": agent_cost + NOISE}, {"rule": np.full(N_INSTANCES, rule_cost)})

    table = verdict_table(fresh, Baselines(rule="rule"), ObjectiveLabel("delay"))

    assert list(table.columns[1].cells) == objectives


def test_the_difference_has_the_sign_of_the_objective():
    text, _ = conclusion_for(naive_excess=1.0, rule_excess=0.5, label=ObjectiveLabel("gain", higher_is_better=True))

    assert "better than rule.\nIts objective there is -10.00, against -10.50: a difference of +4.76 % ± 0.14." in text


def test_there_is_no_score_if_the_rule_is_no_better_than_the_naive_method():
    text, _ = conclusion_for(naive_excess=1.0, rule_excess=1.0)

    assert "better than rule." in text
    assert "The agent has no score" in text


def test_a_win_over_a_rule_that_is_worse_than_the_naive_method_is_not_praised():
    text, has_lead = conclusion_for(naive_excess=-1.0, rule_excess=9.0)

    assert "worse than naive" in text
    assert not has_lead


@pytest.mark.parametrize(("n_instances", "seconds", "n_fresh"), [(None, 0.0, 20), (None, 1e9, 50), (7, 1e9, 7)])
def test_a_longer_training_gets_more_fresh_instances_unless_their_number_is_set(
    n_instances, seconds, n_fresh, monkeypatch
):
    monkeypatch.setattr("allocenv.agents.training.conclusion.MAX_FRESH_INSTANCES", 30)
    validation = Validation(Machines(), n_instances)

    fresh = play_fresh({"agent": first_fit}, validation, Baselines(naive="random", rule="first_fit"), seconds)

    later_instances = Machines().validation_instances(len(validation.instances) + n_fresh)[-n_fresh:]
    expected = [episode.cost for episode in rollout(Machines(), later_instances, first_fit)]
    assert fresh.agents["agent"].tolist() == fresh.baselines["first_fit"].tolist() == expected


def test_there_is_no_verdict_on_the_instances_that_chose_the_checkpoint():
    cluster = allocenv.make_problem("vm", n_pms=3).sample_instance(np.random.default_rng(0))
    validation = Validation(allocenv.PROBLEMS["vm"].on(cluster))

    assert play_fresh({"agent": first_fit}, validation, Baselines(), training_seconds=1.0) is None


@pytest.mark.slow
def test_a_training_ends_with_the_objective_that_evaluate_finds_on_the_fresh_instances(tmp_path, capsys):
    params = SMALL_PARAMS["budget"]
    train = {"total_steps": 1, "n_envs": 8, "n_eval_episodes": N_INSTANCES, "figures": False}
    overrides = {"params": params, "train_params.offered": 4, "train": train, "agent_params.batch_size": 256}
    run = allocenv.train("budget", overrides=overrides, out=tmp_path)
    verdict_line, objective_line, _ = capsys.readouterr().err.splitlines()[-3:]

    fresh_instances = allocenv.make_problem("budget", **params).validation_instances(2 * N_INSTANCES)[N_INSTANCES:]
    results = allocenv.evaluate("budget", {"mine": run}, against=[], instances=fresh_instances, **params)

    value = 0.0 - np.mean([row.objective for row in results.rows])
    assert verdict_line.startswith("On 6 fresh instances")
    assert objective_line.startswith(f"Its objective there is {value:#.4g}, ")

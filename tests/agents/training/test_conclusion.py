"""The last word of a training is a verdict on fresh instances, and agrees with an evaluation on them."""

import re

import numpy as np
import pytest

import allocenv
from allocenv.agents.training.baselines import Baselines
from allocenv.agents.training.conclusion import (
    FreshCosts,
    advice_against,
    has_clear_lead,
    play_fresh,
    verdict_sentence,
    verdict_table,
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
    """Return an agent's sentence and whether it leads, given how much more the naive method and the rule cost."""
    baseline_costs = {"naive": COSTS + naive_excess, "rule": COSTS + rule_excess + NOISE}
    sentence = verdict_sentence(COSTS, Baselines(naive="naive", rule="rule"), baseline_costs, label)
    return sentence, has_clear_lead(COSTS, baseline_costs)


@pytest.mark.parametrize(
    ("rule_excess", "ending"),
    [
        (0.5, "score 2.000 [1.970, 2.030], better than rule (-4.76 % ± 0.14)."),
        (0.005, "score 1.005 [0.990, 1.020], undecided against rule (-0.05 % ± 0.15)."),
        (-1.0, "score 0.500 [0.493, 0.507], worse than rule (+11.11 % ± 0.16)."),
    ],
)
def test_the_verdict_follows_the_interval_and_gives_the_difference_in_per_cent(rule_excess, ending):
    sentence, has_lead = conclusion_for(naive_excess=1.0, rule_excess=rule_excess)

    assert sentence == f"On 6 fresh instances: delay 10, {ending}"
    assert has_lead == ("better" in ending)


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
    sentence, _ = conclusion_for(naive_excess=1.0, rule_excess=0.5, label=ObjectiveLabel("gain", higher_is_better=True))

    assert sentence.endswith("better than rule (+4.76 % ± 0.14).")


def test_there_is_no_score_if_the_rule_is_no_better_than_the_naive_method():
    assert re.search(r"better than rule \(.*\); no score", conclusion_for(naive_excess=1.0, rule_excess=1.0)[0])


def test_a_win_over_a_rule_that_is_worse_than_the_naive_method_is_not_praised():
    sentence, has_lead = conclusion_for(naive_excess=-1.0, rule_excess=9.0)

    assert "worse than naive" in sentence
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
    last_line = capsys.readouterr().err.splitlines()[-1]

    fresh_instances = allocenv.make_problem("budget", **params).validation_instances(2 * N_INSTANCES)[N_INSTANCES:]
    results = allocenv.evaluate("budget", {"mine": run}, against=[], instances=fresh_instances, **params)

    value = 0.0 - np.mean([row.objective for row in results.rows])
    assert last_line.startswith(f"On 6 fresh instances: value per 100 rollouts {value:.5g}, ")

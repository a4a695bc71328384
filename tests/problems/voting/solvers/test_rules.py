"""The rules stop where their papers say, the oracle is optimal, and the fast replay equals the environment."""

import itertools
import math
from functools import partial

import numpy as np
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from allocenv.core.solving.rollout import rollout
from allocenv.problems.voting.problem import Voting
from allocenv.problems.voting.solvers import rules
from allocenv.problems.voting.solvers.policies import RulePolicy, oracle_exact, oracle_ttspm
from allocenv.problems.voting.solvers.registry import policies_for, solvers_for
from allocenv.problems.voting.solvers.replay import BudgetSweep
from allocenv.problems.voting.tally import tally_history
from tests.reference import voting_reference as reference
from tests.support.voting import instances, make_instance

AMPLE_BUDGET = 10**6


def n_samples_taken(policy, answers, price=0.0):
    (episode,) = rollout(Voting(questions=1, price=price), [make_instance([answers], AMPLE_BUDGET)], policy)
    return episode.metrics["samples"]


@pytest.mark.parametrize(
    ("rule", "answers", "expected"),
    [
        (partial(rules.self_consistency, n_samples=3), "aaaaa", 3),
        (partial(rules.esc, window=3), "aaabbb", 3),
        (partial(rules.esc, window=3), "baaaabbbbaaa", 9),  # the run of a's straddles two windows
        (partial(rules.esc, window=2), "--aaaa", 4),  # two missing answers do not agree
        (rules.adaptive_consistency, "aaaaaaaa", 4),  # 4 to 0 gives a confidence of 0.969, and 3 to 0 only 0.938
        (rules.adaptive_consistency, "abaaaaaaaa", 7),  # 6 to 1 gives 0.965, and 5 to 1 only 0.938
        (partial(rules.adaptive_consistency, max_samples=5), "abababab", 5),
        (partial(rules.ttspm, price=0.05), "aaaaaa", 2),  # the gains are 2/3 * 1/3 and 3/4 * 1/16
    ],
)
def test_where_a_rule_stops(rule, answers, expected):
    assert n_samples_taken(RulePolicy(rule), answers) == expected


@pytest.mark.parametrize("n_correct", [4, 10, 30])
def test_ttspm_with_the_true_rate_stops_at_the_saturation_point(n_correct):
    rate = n_correct / 40
    saturation_point = math.ceil(math.log(0.01 / rate) / math.log(1 - rate))

    assert n_samples_taken(oracle_ttspm, "a" * n_correct + "b" * (40 - n_correct), price=0.01) == saturation_point


def test_the_index_prefers_close_votes_then_few_and_short_samples():
    instance = make_instance(["ab", "ab", "abab", "aa"], 1, tokens=[[5, 5], [9, 9], [9] * 4, [5, 5]])
    history = tally_history(instance.samples, instance.mean_tokens)
    priorities = rules.index(history)[np.arange(4), instance.samples.n_samples]

    assert (np.diff(priorities) < 0).all()


@pytest.mark.slow
@settings(max_examples=40)
@given(instance=instances(max_questions=3, max_samples=3), price=st.sampled_from([0.0, 0.4]))
@example(instance=make_instance(["-", "-a"], AMPLE_BUDGET), price=0.0)  # it must skip the first question
def test_no_plan_beats_the_exact_oracle(instance, price):
    interface = solvers_for(Voting())["oracle_exact"].interface
    problem = Voting(price=price, **interface).for_instances([instance])

    costs = []
    for counts in itertools.product(*(range(n + 1) for n in instance.samples.n_samples)):
        episode = reference.Episode(instance, problem.selection_settings, price)
        for question in np.repeat(np.arange(len(counts)), counts):
            episode.draw(question)
        costs.append(episode.cost())

    assert rollout(problem, [instance], oracle_exact)[0].cost == pytest.approx(min(costs))


@pytest.mark.slow
@settings(max_examples=25)
@given(batch=st.lists(instances(), min_size=2, max_size=2))
def test_the_replay_equals_the_environment(batch):
    problem = Voting(price=0.005).for_instances(batch)
    replay = BudgetSweep(batch, problem.selection_settings)
    budgets = [1.0, 2.5, 20.0]

    for policy in policies_for(problem).values():
        if not isinstance(policy, RulePolicy):
            continue
        solved, tokens = replay.play(policy.rule, budgets)

        for row, instance in enumerate(batch):
            n_questions = len(instance.question_keys)
            variants = [instance._replace(budget=round(n_questions * instance.mean_tokens * each)) for each in budgets]
            for level, episode in enumerate(rollout(problem, variants, policy)):
                assert solved[row, level].sum() / n_questions == pytest.approx(episode.metrics["accuracy"])
                assert tokens[row, level].sum() / n_questions == pytest.approx(episode.metrics["tokens"])

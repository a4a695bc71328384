"""The fit finds a Gittins index that is known exactly, and the stored tables are as good as the pages say."""

import numpy as np
import pytest

from allocenv.core.reporting.score import Scale
from allocenv.problems.voting.problem import Voting
from allocenv.problems.voting.solvers import rules
from allocenv.problems.voting.solvers.gittins import gittins, quadratic_terms
from allocenv.problems.voting.solvers.registry import policies_for
from allocenv.problems.voting.solvers.replay import BudgetSweep
from allocenv.problems.voting.tally import tally_history
from benchmarks.tuning.gittins import fit_table
from tests.support.voting import make_instance


def history_of(answers):
    instance = make_instance(answers, 1)
    return tally_history(instance.samples, instance.mean_tokens)


def test_the_fitted_index_counts_the_gain_of_later_samples():
    table = fit_table([make_instance(["aaa"] * 900 + ["baa"] * 100, 1)] * 10)
    terms_after_one_sample = quadratic_terms(history_of(["aaa"]))[0, 1]

    # A second sample alone gains nothing, since the earlier answer wins a tie. But it reveals the tenth of the
    # questions that a third sample solves. So 1.1 samples gain 0.1 answers.
    assert np.exp(table[1, 1] @ terms_after_one_sample) == pytest.approx(0.1 / 1.1, rel=0.01)


def test_a_tie_is_worth_the_default_price_and_a_clear_vote_is_not():
    priorities = gittins(history_of(["abab", "aaaa"]), Voting().price)

    assert (priorities[:, 0] == rules.FIRST).all()
    assert priorities[0, 4] > rules.STOP
    assert priorities[1, 4] == rules.STOP


def test_a_tie_comes_before_a_clear_vote_even_beyond_the_table():
    tie, clear_vote = gittins(history_of(["ab" * 50, "aa" * 50]))[:, 100]

    assert tie > clear_vote > rules.STOP


@pytest.mark.long
def test_the_stored_table_is_about_as_good_as_the_rule():
    problem = Voting(questions=16, budget=3.0, max_samples=12)
    replay = BudgetSweep(problem.validation_instances(8000), problem.selection_settings)

    def mean_cost(name):
        solved, tokens = replay.play(policies_for(problem)[name].rule, [problem.budget])
        return 1.0 - solved.mean() + problem.price * tokens.mean()

    scale = Scale(naive=mean_cost("self_consistency"), rule=mean_cost("index"))
    assert scale.score(mean_cost("gittins")) >= 0.95

"""`check` asks for `missing` where a problem can wait, and knows that it may count what is still hidden."""

import numpy as np
import pytest

import allocenv
from allocenv.checker.leakage import READS_THE_FUTURE, leakage_warnings
from allocenv.checker.lengths import length_notes
from allocenv.core.solving.episode_rule import rule_spec
from tests.support.desk import SERVE, WAIT, Jobs


@pytest.mark.parametrize("counts", ["nothing", "flag", "queue"])
@pytest.mark.parametrize("wait_cost", [2.0, -2.0])
def test_a_problem_that_can_wait_is_asked_to_count_its_work(counts, wait_cost):
    (note,) = length_notes(Jobs(n_jobs=120, counts=counts, wait_cost=wait_cost))

    assert "If a decision can wait, set `missing`" in note


@pytest.mark.parametrize("changes", [{"counts": "work"}, {"counts": "nothing", "waits_from": 200}], ids=str)
def test_there_is_no_note_if_the_work_is_counted_or_nothing_can_wait(changes):
    assert length_notes(Jobs(n_jobs=200, **changes)) == []


@pytest.mark.slow
def test_a_view_may_count_a_hidden_number_of_arrivals():
    assert allocenv.check_problem(Jobs(n_jobs=20), episodes=4) == []


@pytest.mark.slow
def test_a_rule_that_reads_that_number_reads_the_future():
    problem = Jobs(n_jobs=20)
    rules = {
        "peeks": lambda desk, view: (0, WAIT if view.missing % 2 and not desk.has_waited else SERVE),
        "honest": lambda desk, view: (0, SERVE if view.context["has waited"] else WAIT),
    }
    solvers = {name: rule_spec(rule, name).solver for name, rule in rules.items()}
    instances = [problem.sample_instance(np.random.default_rng(0))]

    assert leakage_warnings(problem, instances, solvers, rules=rules) == {"peeks": READS_THE_FUTURE}

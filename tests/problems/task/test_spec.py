"""What an evaluation of `task` says about its baselines."""

import pytest

import allocenv


@pytest.mark.slow
@pytest.mark.parametrize(
    ("params", "is_cautioned"), [({}, False), ({"preset": "electric"}, True), ({"n_tasks": 60}, True)]
)
def test_a_table_says_when_the_rule_was_tuned_for_other_instances(params, is_cautioned):
    results = allocenv.evaluate("task", against="tuned_patience", limit=1, **params)

    assert ("was tuned for rbf" in str(results)) == is_cautioned

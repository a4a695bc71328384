"""A program that follows the manual keeps working."""

import pytest

from tests.upgrade.surface import present_facts, recorded_facts

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def facts():
    return present_facts()


def test_nothing_that_a_program_may_rely_on_has_changed(facts):
    advice = (
        "Restore these. If users gain by the break, delete their lines, and give the upgrade step in the changelog."
    )
    assert sorted(recorded_facts() - facts) == [], advice


def test_what_is_new_is_held_from_now_on(facts):
    assert sorted(facts - recorded_facts()) == [], "Run `python -m tests.upgrade.surface`."

"""The notes under storage's table."""

import pytest

import allocenv


@pytest.mark.slow
@pytest.mark.parametrize(("against", "is_named"), [("heat", True), ("heat,sibyl", False)])
def test_the_guard_is_not_named_beside_a_learner_that_has_none(against, is_named):
    results = allocenv.evaluate("storage", against=against, limit=1, max_requests=200, progress=False)

    assert ("guard" in results.caption) == is_named

"""A limit above the size of a set, and the advice under an undecided verdict."""

import pytest

import allocenv
from allocenv.core.instances.instance_sets import take
from allocenv.core.reporting.rows import Row
from allocenv.evaluation.analysis.advice import advice_on_undecided
from allocenv.evaluation.results import Results
from allocenv.utils.hashing import fingerprint
from tests.support.training import SMALL_PARAMS

EVALUATE = ("evaluate", "vm", "--set", "n_pms=10", "--set", "max_moves=4", "--against", "greedy,look_ahead")


def hashes_by_label(members):
    return {label: fingerprint(instance) for label, instance in members}


@pytest.mark.slow
@pytest.mark.parametrize("name", SMALL_PARAMS)
def test_generated_sets_grow_by_new_instances_and_keep_their_first_ones(name):
    problem = allocenv.make_problem(name, **SMALL_PARAMS[name])

    all_hashes = []
    for set_name in ("test", "validation"):
        usual = hashes_by_label(problem.instance_set(set_name))
        members, has_more = take(problem.instance_set(set_name), len(usual) + 3)
        extended = hashes_by_label(members)

        assert list(extended.items())[:-3] == list(usual.items())
        assert has_more
        all_hashes += extended.values()

    assert len(set(all_hashes)) == len(all_hashes)


@pytest.mark.data
@pytest.mark.parametrize("name", ["budget", "voting"])
def test_published_recordings_give_new_draws_and_keep_their_first_ones(name):
    problem = allocenv.make_problem(name, **SMALL_PARAMS[name])
    usual = hashes_by_label(problem.instance_set("boinf"))

    members, _ = take(problem.instance_set("boinf"), len(usual) + 3)
    extended = hashes_by_label(members)

    assert list(extended.items())[:-3] == list(usual.items())
    assert len(set(extended.values())) == len(extended)


@pytest.mark.slow
def test_asking_for_100_instances_gives_100(succeeds):
    assert "test-v1: 100 instances" in succeeds(*EVALUATE, "--limit", 100)


def test_a_file_has_no_more_instances(succeeds):
    succeeds("data", "generate", "vm", "--machines", 10, "--out", "one.json")

    out = succeeds("evaluate", "vm", "--instances", "one.json", "--against", "greedy,look_ahead", "--limit", 30)

    assert "The limit is 30 instances, but this set has only 1." in out
    assert "may not hold on other instances" in out
    assert "--limit" not in out


def test_an_undecided_verdict_does_not_suggest_more_instances(succeeds):
    """To add instances until a difference is significant would produce false wins."""
    out = succeeds(*EVALUATE, "--against", "linear,look_ahead", "--limit", "2")

    assert "undecided" in out
    assert "--limit" not in out


@pytest.mark.parametrize(("spread", "n_sentences"), [(0.01, 0), (0.5, 1)])
def test_seeds_that_vary_too_much_get_their_own_advice(spread, n_sentences):
    costs = {("rule", 0): 2.0, ("mine", 0): 1.0, ("mine", 1): 1.0 + spread}
    rows = [
        Row(method, f"i{index}", 3.0, cost, 0.0, 1, True, 0.1, 0.1, run=run)
        for (method, run), cost in costs.items()
        for index in range(8)
    ]

    advice = advice_on_undecided(Results("vm", "test", "cost", rows, {}), "rule")

    expected = [
        "For mine, the training seeds vary too much: train with --seeds 4.",
    ]
    assert advice == expected[:n_sentences]

"""A limit above the size of a set."""

import pytest

import allocenv
from allocenv.core.instances.instance_sets import take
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
    assert "100 instances of test-v1" in succeeds(*EVALUATE, "--limit", 100)


def test_a_file_has_no_more_instances(succeeds):
    succeeds("data", "generate", "vm", "--machines", 10, "--out", "one.json")

    out = succeeds("evaluate", "vm", "--instances", "one.json", "--against", "greedy,look_ahead", "--limit", 30)

    assert "The limit is 30 instances, but this set has only 1." in out
    assert "gives no confidence interval" in out
    assert "--limit" not in out


def test_an_undecided_verdict_does_not_suggest_more_instances(succeeds):
    """To add instances until a difference is significant would produce false wins."""
    out = succeeds(*EVALUATE, "--against", "linear,look_ahead", "--limit", "2")

    assert "Not significant" in out
    assert "--limit" not in out

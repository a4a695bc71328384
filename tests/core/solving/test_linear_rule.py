"""The compiled linear rule takes the actions that plain NumPy computes."""

import numpy as np
import pytest

import allocenv
from allocenv.core.batch import Batch
from allocenv.core.solving.linear_rule import LinearRule
from allocenv.core.solving.rollout import rollout
from allocenv.heuristics import random_legal
from tests.reference.linear_rule_reference import reference_action

SMALL_MIGRATION = {"mode": "migration", "source": "workstation", "episode": 200, "warm": 500}


def random_rule(sizes, rng):
    widths = (sizes.slot_features, sizes.bin_features, sizes.placement_features, sizes.bin_features)
    shapes = (*widths, (sizes.slot_features, sizes.bin_features))
    return LinearRule(*(rng.normal(size=shape).astype(np.float32) for shape in shapes))


@pytest.mark.parametrize(
    ("name", "params"), [("vm", {"n_pms": 6}), ("missions", {"n_tasks": 10}), ("storage", SMALL_MIGRATION)]
)
def test_it_agrees_with_the_reference_along_random_episodes(name, params):
    rng = np.random.default_rng(0)
    problem = allocenv.make_problem(name, **params)
    batch = Batch(problem, 3)
    batch.load([problem.sample_instance(rng) for _ in range(batch.n)])

    for _ in range(6):
        rule = random_rule(problem.sizes, rng)
        assert rule(batch).tolist() == [reference_action(rule, batch, row) for row in range(batch.n)]
        batch.step(random_legal(rng)(batch))


def test_it_plays_the_same_episode_without_a_batch():
    rng = np.random.default_rng(1)
    problem = allocenv.make_problem("storage", **SMALL_MIGRATION)
    window = problem.sample_instance(rng)
    rule = random_rule(problem.sizes, rng)

    (compiled,) = rollout(problem, [window], rule)
    (in_a_batch,) = rollout(problem, [window], rule.__call__)

    assert compiled.measurement is not None
    assert len(np.unique(compiled.actions[:, 0])) > 1
    np.testing.assert_array_equal(compiled.actions, in_a_batch.actions)

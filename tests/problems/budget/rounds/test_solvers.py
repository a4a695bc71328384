"""The baselines of `budget/rounds`, and episodes that are played without a batch."""

from types import SimpleNamespace

import numpy as np
import pytest

import allocenv
from allocenv.core.problem.interface import with_interface
from allocenv.core.solving.linear_rule import LinearRule
from allocenv.core.solving.replay import replay
from allocenv.core.solving.rollout import rollout
from allocenv.core.solving.solver import SolverOptions
from allocenv.problems.budget.rounds.problem import RolloutRounds
from allocenv.problems.budget.rounds.solvers import RetryConstants, solvers_for

SMALL = RolloutRounds(prompts=120, rollouts=48, updates=15, reserve=0.0)


def instance_of(problem, seed=0):
    return problem.sample_instance(np.random.default_rng(seed))


def last_groups(problem, policy):
    (episode,) = rollout(problem, [instance_of(problem)], policy)
    state = episode.played.state
    has_group = state.last_sizes[0] > 0
    return state.last_sizes[0, has_group], state.last_correct[0, has_group]


@pytest.mark.parametrize("rollouts", [48, 97, 192])
def test_equal_3_differs_from_groups_of_3_only_by_a_remainder(rollouts):
    problem = RolloutRounds(prompts=120, rollouts=rollouts, updates=2)
    spec = solvers_for(problem)["equal_3"]
    sizes, _ = last_groups(with_interface(problem, spec.interface), spec.solver.make(problem, None))

    assert sizes.tolist() == [3 + rollouts % 3] + [3] * (rollouts // 3 - 1)


def test_the_tuned_rule_gives_two_rollouts_and_retries_only_the_groups_that_failed_both():
    sizes, n_correct = last_groups(SMALL, RetryConstants().as_rule())

    assert sizes.min() == 2 < sizes.max()
    assert (n_correct[sizes == 2] > 0).all()
    assert (n_correct <= sizes - 2)[sizes > 2].all()


def test_the_agents_reserve_does_not_restrict_the_baselines():
    def objectives(reserve):
        params = {"prompts": 120, "rollouts": 48, "updates": 5, "reserve": reserve}
        results = allocenv.evaluate("budget/rounds", against=list(solvers_for(SMALL)), limit=2, **params)
        return {(row.method, row.instance): row.objective for row in results.rows}

    assert objectives(0.5) == objectives(0.0)


@pytest.mark.parametrize("is_in_one_kernel", [True, False])
def test_a_compiled_episode_is_that_of_a_batch_decision_by_decision(is_in_one_kernel):
    rng = np.random.default_rng(0)
    problem = RolloutRounds(prompts=120, rollouts=48, updates=5)

    options = set()
    for seed in range(10):
        instance = instance_of(problem, seed)
        shapes = [weights.shape for weights in RetryConstants().as_rule()]
        rule = LinearRule._make(rng.normal(size=shape).astype(np.float32) for shape in shapes)

        compiled = problem.play_compiled(instance, rule if is_in_one_kernel else SimpleNamespace(chooser=rule.chooser))
        (stepped,) = rollout(problem, [instance], rule, steps=problem.max_steps)

        np.testing.assert_array_equal(compiled.actions, stepped.actions)
        np.testing.assert_array_equal(compiled.rewards, stepped.rewards)
        assert (compiled.valid, compiled.metrics) == (True, stepped.metrics)
        options |= set(compiled.actions[:, 1].tolist())

    assert len(options) >= 6


def test_a_compiled_episode_of_illegal_actions_ends_and_is_invalid():
    episode = SMALL.play_compiled(instance_of(SMALL), SimpleNamespace(chooser=lambda live: lambda: (0, 9)))

    assert not episode.valid
    assert len(episode.actions) == SMALL.max_steps


def test_a_plan_of_the_tuned_rule_replays_to_its_objective():
    instance = instance_of(SMALL)
    plan = solvers_for(SMALL)["tuned_retry"].solver(SMALL, instance, SolverOptions(1.0, np.random.default_rng(0)))

    assert replay(SMALL, instance, plan.actions).costs[[0, -1]].tolist() == plan.played.costs.tolist()


def test_a_parameter_of_the_generator_is_refused_with_a_stored_set(succeeds, fails):
    succeeds("data", "generate", "budget/rounds", "--out", "stored")

    assert "sources has no effect on" in fails(
        "evaluate", "budget/rounds", "--instances", "stored", "--set", "sources=1", "--limit", 1
    )

"""The tuned rule, the oracle, and the baselines from the papers."""

from dataclasses import replace

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import allocenv
from allocenv.core.batch import Batch
from allocenv.core.solving.solver import SolverOptions
from allocenv.heuristics import random_legal
from allocenv.problems.budget.problem import Budget
from allocenv.problems.budget.solvers.gvm import gvm
from allocenv.problems.budget.solvers.knapsack_rl import MAX_ROLLOUTS, knapsack_rl, solve_knapsack
from allocenv.problems.budget.solvers.registry import solvers_for
from tests.reference.budget_reference import published_objective, published_optimum

UNKNOWN = np.nan


def recent_rewards(*rates):
    return np.repeat(np.array(rates, np.float32)[:, None], 16, axis=1)


def play(name, problem, instance):
    """Return the metrics, the rewards and the final state of a solver's episode."""
    spec = solvers_for(problem)[name]
    problem = replace(problem, **spec.interface)
    solution = spec.solver(problem, instance, SolverOptions(np.inf, np.random.default_rng(0)))

    batch = Batch(problem, 1)
    batch.load([instance])
    rewards = np.array([batch.step(action[None]).rewards[0] for action in solution.actions])
    return problem.metrics(batch.state, 0), rewards, batch.state


@pytest.mark.slow
def test_the_rule_is_far_ahead_of_equal_groups_and_behind_the_oracle_also_when_discounted():
    problem = Budget(passes=1.0)
    instances = problem.validation_instances(8)
    values = []
    discounted_returns = []
    for name in ("equal_8", "equal_3", "value_per_token", "oracle_rates"):
        episodes = [play(name, problem, instance) for instance in instances]
        values.append(sum(metrics["value"] for metrics, _, _ in episodes))
        discounted_returns.append(sum(rewards @ 0.99 ** np.arange(len(rewards)) for _, rewards, _ in episodes))

    equal_8, equal_3, rule, oracle = values
    assert rule > max(1.5 * equal_8, 1.2 * equal_3)
    assert oracle > 1.1 * rule
    assert discounted_returns == sorted(discounted_returns)


@pytest.mark.slow
def test_the_rule_stays_ahead_of_equal_groups_in_a_long_run():
    problem = Budget(prompts=24, passes=60.0)
    instance = problem.validation_instances(1)[0]
    instance.pool.rates[:] = np.tile([0.0, 0.5, 1.0], 8)[:, None]
    rule, equal = (play(name, problem, instance)[0] for name in ("value_per_token", "equal_3"))

    assert rule["mixed_groups"] > 2 * equal["mixed_groups"]
    assert rule["value"] > equal["value"]


@pytest.mark.parametrize("name", ["mopps", "greso"])
def test_a_published_selector_finds_the_prompts_with_both_outcomes(name):
    problem = Budget(prompts=48, offered=24, passes=4.0)
    instance = problem.validation_instances(1)[0]
    instance.pool.rates[:] = np.repeat(np.tile([0.0, 0.5, 1.0], 8), 2)[:, None]
    _, _, state = play(name, problem, instance)

    n_visits = state.beliefs.n_visits[0]
    assert n_visits[instance.pool.rates[:, 0] == 0.5].sum() > 0.5 * n_visits.sum()


def test_the_rule_loads_as_an_agent_that_plays_the_same():
    results = allocenv.evaluate("budget", {"loaded": "value_per_token"}, against="value_per_token", limit=2, prompts=32)
    objectives = results.to_pandas().objective
    assert objectives["loaded"] == pytest.approx(objectives["value_per_token"])


@pytest.mark.parametrize("name", solvers_for(Budget()))
def test_every_solver_spends_the_whole_budget(name):
    problem = Budget(prompts=64, passes=4.0)
    _, _, state = play(name, problem, problem.validation_instances(1)[0])
    assert state.spent[0] == pytest.approx(state.budget[0], rel=0.03)


def test_equal_groups_go_through_the_pool_in_epochs():
    problem = Budget(passes=1.0)
    _, _, state = play("equal_8", problem, problem.validation_instances(1)[0])
    assert (state.beliefs.n_visits[0] == 1).mean() > 0.85  # with replacement, it would be 0.37


def test_knapsack_rl_gets_its_large_groups_and_raises_the_share_of_effective_gradients():
    problem = Budget(prompts=64, passes=6.0)
    instance = problem.validation_instances(1)[0]
    knapsack, equal = (play(name, problem, instance)[0] for name in ("knapsack_rl", "equal_8"))

    assert knapsack["largest_group"] > 16
    assert knapsack["effective_gradients"] > equal["effective_gradients"] + 0.1


def test_random_play_is_far_behind_the_rule():
    problem = Budget(passes=1.0)
    instance = problem.validation_instances(1)[0]
    batch = Batch(problem, 1)
    batch.load([instance])
    policy = random_legal(np.random.default_rng(0))
    while not batch.step(policy(batch)).terminated[0]:
        pass

    assert problem.metrics(batch.state, 0)["value"] < 0.8 * play("value_per_token", problem, instance)[0]["value"]


@pytest.mark.slow
@settings(max_examples=25)
@given(st.lists(st.integers(1, 15), min_size=1, max_size=6), st.integers(0, 40))
def test_greedy_finds_the_optimum_of_the_published_dynamic_program(sixteenths, n_extra):
    rates = np.array(sixteenths) / 16
    counts = solve_knapsack(rates, n_extra)

    assert counts.sum() == n_extra
    assert sum(map(published_objective, rates, counts, strict=True)) == pytest.approx(
        published_optimum(rates, n_extra), abs=1e-12
    )


@given(st.lists(st.sampled_from([UNKNOWN, 0, 1 / 16, 0.5, 1]), min_size=1, max_size=40), st.integers(2, 128))
def test_the_published_rules_divide_exactly_the_total(rates, mean_group):
    for rule in (knapsack_rl, gvm):
        counts = rule(recent_rewards(*rates), mean_group)
        assert counts.sum() == mean_group * len(rates)
        assert counts.min() >= 2
    assert knapsack_rl(recent_rewards(*rates), mean_group).max() <= MAX_ROLLOUTS


@pytest.mark.parametrize(
    ("rates", "counts"),
    [
        ((UNKNOWN, UNKNOWN), [8, 8]),
        # A rate of 0.5 needs ln 0.1 / ln 0.5 = 3.3 extra rollouts. The rest go to hopeless prompts, or to solved ones.
        ((0, 1, 0.5, 0), [13, 2, 5, 12]),
        ((0.5, 1, UNKNOWN), [5, 11, 8]),
        ((0, 1, 1), [20, 2, 2]),
        ((1, 1), [8, 8]),
    ],
)
def test_knapsack_rl_has_the_published_cold_start_and_fallback(rates, counts):
    assert knapsack_rl(recent_rewards(*rates), 8).tolist() == counts


def test_gvm_gives_most_to_what_is_rarely_solved_and_the_minimum_to_what_never_was():
    # The weights 1 / sqrt(p + 0.001 / p) are 2.74 and 1.00, and divide 18 rollouts beyond the minimum.
    assert gvm(recent_rewards(1 / 8, 1, 0), 8).tolist() == [2 + 13, 2 + 5, 2]

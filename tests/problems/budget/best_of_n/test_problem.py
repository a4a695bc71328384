"""Best-of-n sampling: rewards by hand, rules against all orders, the real samples."""

import itertools

import numpy as np
import pytest

from allocenv.core.batch import Batch
from allocenv.problems.budget.best_of_n.instance_sets import SAMPLES_PER_TASK, Tasks, read_humaneval, sample_first_pass
from allocenv.problems.budget.best_of_n.problem import BestOfN
from allocenv.problems.budget.best_of_n.solvers import POLICIES


def tasks(*needed):
    """Tasks that are solved by their sample of this number."""
    return Tasks(np.full(len(needed), 10), np.array(needed), np.zeros(len(needed), np.int64))


def run_episode(problem, instance, rule):
    """Return the share of solved tasks, the samples used and the sum of the rewards."""
    batch, total, ended = Batch(problem, 1), 0.0, False
    batch.load([instance])
    while not ended:
        outcome = batch.step(POLICIES[rule](batch))
        total += float(outcome.rewards[0])
        assert not outcome.illegal[0]
        ended = bool(outcome.terminated[0] or outcome.truncated[0])
    return problem.metrics(batch.state, 0)["solved"], int(batch.state.used.sum()), total


def test_a_task_is_solved_by_its_first_passing_sample_and_gets_no_more():
    batch = Batch(BestOfN(tasks=2, average=3, price=0.25), 1)
    batch.load([tasks(2, 1)])
    assert [batch.step(np.array([[0, task]])).rewards[0] for task in (0, 1, 0)] == [-0.25, 0.75, 0.75]
    assert batch.outcome.terminated[0]  # nothing is left to solve, though half of the budget is
    assert batch.costs()[0] == pytest.approx(3 * 0.25 / 2)


def test_stopping_ends_the_episode_and_keeps_what_was_solved():
    problem = BestOfN(tasks=2, average=3)
    batch = Batch(problem, 1)
    batch.load([tasks(1, 9)])
    batch.step(np.array([[0, 0]]))
    assert batch.step(np.array([problem.noop_action])).terminated[0]
    assert batch.costs()[0] == 0.5
    assert not batch.observe().slot_mask.any()


def test_rules_spend_the_budget_as_they_say():
    problem = BestOfN(tasks=3, average=3)
    assert run_episode(problem, tasks(1, 4, 9), "uniform") == (
        pytest.approx(1 / 3),
        7,
        1.0,
    )  # saves two of the first task
    assert run_episode(problem, tasks(1, 4, 9), "posterior_index") == (pytest.approx(2 / 3), 9, 2.0)
    assert run_episode(problem, tasks(4, 6, 5), "oracle_exact") == (pytest.approx(2 / 3), 9, 2.0)


def test_the_index_buys_no_sample_that_is_worth_less_than_its_price():
    """Expected pass rates of Beta(1, 1): 1/2, 1/3, 1/4 ..."""
    problem = BestOfN(tasks=2, average=50, price=0.26, prior=(1.0, 1.0))
    assert run_episode(problem, tasks(99, 99), "posterior_index")[1] == 4


@pytest.mark.parametrize("price", [0.0, 0.2])
def test_no_choice_of_tasks_earns_more_than_the_exact_oracle(price):
    rng = np.random.default_rng(0)
    for _ in range(20):
        needed = rng.integers(1, 9, 4)
        problem = BestOfN(tasks=4, average=3, price=price)
        chosen = [np.array(subset, int) for n in range(5) for subset in itertools.combinations(needed, n)]
        best = max(len(subset) - price * subset.sum() for subset in chosen if subset.sum() <= 12)
        assert run_episode(problem, tasks(*needed), "oracle_exact")[2] == pytest.approx(best, abs=1e-5)


def test_the_first_passing_sample_comes_as_early_as_it_should():
    """Of 10 samples, 4 of which pass, the first stands at 11 / 5 on average; where none passes there is none."""
    rng = np.random.default_rng(0)
    positions = sample_first_pass(rng, np.full(20_000, 4), np.full(20_000, 10))
    assert positions.mean() == pytest.approx(11 / 5, abs=0.03)
    assert sample_first_pass(rng, np.array([0]), np.array([SAMPLES_PER_TASK])).tolist() == [SAMPLES_PER_TASK + 1]


def test_the_samples_of_humaneval_are_those_of_the_paper():
    """pass@1 and pass@100 of CodeGen-16B as measured."""
    passing = read_humaneval()
    assert len(passing) == 164
    assert passing.mean() / SAMPLES_PER_TASK == pytest.approx(0.221, abs=0.001)
    assert (passing > 0).mean() == pytest.approx(0.738, abs=0.001)


@pytest.mark.parametrize(
    ("params", "message"),
    [
        ({"tasks": 0}, "tasks from 1"),
        ({"average": 101}, "average from 1 to 100"),
        ({"price": 1.0}, "price < 1"),
        ({"prior": (0.0, 1.0)}, "two numbers above 0"),
    ],
)
def test_parameters_out_of_range_are_clear_errors(params, message):
    with pytest.raises(ValueError, match=message):
        BestOfN(**params)


def test_a_set_with_more_tasks_than_there_are_is_a_clear_error():
    with pytest.raises(ValueError, match="at most 164 tasks"):
        list(BestOfN(tasks=165).instance_set("default"))

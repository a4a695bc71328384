"""The environment by hand: the effects of raising and stopping, the legal actions, and the ranking of the policies."""

import numpy as np
import pytest

from allocenv import Allocator
from allocenv.core.batch import Batch
from allocenv.core.rollout import rollout
from allocenv.problems.budget.instances.sets import Instance
from allocenv.problems.budget.model import HARD_PROMPTS, HARD_THRESHOLD, LARGEST_GROUP, RATE_GAIN, ROLLOUTS
from allocenv.problems.budget.problem import Budget
from allocenv.problems.budget.simulator import FITTED_PARAMS, Traits, sample_learner
from allocenv.problems.budget.solvers.allocator_policy import allocator_policy
from allocenv.problems.budget.solvers.index_policies import even, oracle_signal, signal_index


def instance(prompts=12, seed=0, kind=None, warm=9):
    kind = Traits(0.3, 0.0, True) if kind is None else kind
    return Instance(sample_learner(np.random.default_rng(seed), prompts, kind, FITTED_PARAMS), warm)


def start(**params):
    problem = Budget(**{"prompts": 12, "batch": 4, "updates": 2, **params})
    batch = Batch(problem, 1)
    batch.load([instance()])
    return problem, batch


def test_raising_a_prompt_draws_the_difference_and_shows_the_outcomes():
    _, batch = start()
    batch.step(np.array([[1, 1]]))  # level 4
    assert batch.state.learner.rollouts[0].tolist() == [0, 4, 0, 0]
    batch.step(np.array([[1, 2]]))  # level 8: four more
    assert batch.state.learner.rollouts[0].tolist() == [0, 8, 0, 0]
    assert batch.state.alloc.used[0, 0, 0] == 8
    obs = batch.observe()
    assert obs.slots[0, 1, 9] == pytest.approx(8 / 32)
    assert obs.slot_bin[0].tolist() == [-1, 0, -1, -1, -1]


def test_stop_spreads_what_is_left_and_counts_the_update():
    """4 prompts, 32 rollouts: 2 are spent, 30 left: 8, 8, 7, 7 more."""
    problem, batch = start()
    batch.step(np.array([[3, 0]]))
    batch.step(np.array([problem.noop_action]))
    totals = batch.state.totals
    assert totals[0, ROLLOUTS] == 32
    assert totals[0, LARGEST_GROUP] == 9
    assert batch.state.learner.rollouts[0].tolist() == [0] * 4  # the next batch is at hand
    assert batch.state.updates_left[0] == 1
    outcome = batch.step(np.array([problem.noop_action]))
    assert outcome.terminated[0]


def test_a_reward_is_the_gain_of_the_mean_rate_in_points():
    problem, batch = start()
    before = batch.costs()[0]
    reward = batch.step(np.array([problem.noop_action])).rewards[0]
    assert reward == pytest.approx(100 * (before - batch.costs()[0]), abs=1e-5)


@pytest.mark.parametrize(
    ("first", "then", "allowed"),
    [
        ([0, 1], [0, 0], False),  # a lower level
        ([0, 1], [0, 1], False),  # the same
        ([0, 1], [0, 2], True),
        ([0, 1], [0, 7], False),  # another pool: levels 5..9 are those of pool 1
        ([0, 3], [1, 0], False),  # 16 of the pool's 16 are spent
        ([0, 3], [1, 5], True),  # the other pool has room
        ([0, 3], [4, 1], False),  # stop has one placement
    ],
)
def test_what_is_legal(first, then, allowed):
    _, batch = start(pools=2)
    assert not batch.step(np.array([first])).illegal[0]
    assert batch.placement_mask(np.array([then[0]]))[0, then[1]] == allowed
    assert batch.step(np.array([then])).illegal[0] == (not allowed)


def test_the_allocator_policy_gives_the_groups_of_a_trainers_allocator():
    """With a level for every group size, nothing is rounded."""
    problem = Budget(prompts=12, batch=4, updates=9, levels=tuple(range(1, 33)))
    batch = Batch(problem, 1)
    batch.load([instance(warm=0)])
    learner = batch.state.learner
    allocator = Allocator(n_prompts=12)

    for _ in range(problem.updates):
        prompts = learner.prompt[0].tolist()
        counts = allocator.allocate(prompts, 32)
        for _ in prompts:
            batch.step(allocator_policy(batch))
        assert learner.rollouts[0].tolist() == counts.tolist()

        allocator.observe(prompts, learner.correct[0], counts)
        batch.step(allocator_policy(batch))

    assert len(set(counts)) > 1


@pytest.mark.parametrize("pools", [1, 3])
def test_the_allocator_earns_more_than_equal_groups(pools):
    problem = Budget(prompts=64, updates=8, pools=pools)
    instances = [instance(64, seed, warm=40) for seed in range(4)]
    allocated = rollout(problem, instances, allocator_policy)
    equal = rollout(problem, instances, even)

    assert all(episode.valid for episode in allocated)
    assert sum(episode.cost for episode in allocated) < sum(episode.cost for episode in equal)


def test_signal_goes_where_rewards_differ_most():
    """4 prompts of evidence 20, rates .5, .3, .1, 0: the first is raised to 32, which is the budget."""
    _, batch = start(updates=1)
    beliefs, learner = batch.state.beliefs, batch.state.learner
    prompts = learner.prompt[0]
    beliefs.correct[0, prompts], beliefs.wrong[0, prompts] = [10.0, 6.0, 2.0, 0.0], [10.0, 14.0, 18.0, 20.0]
    learner.rate[0] = [0.5, 0.3, 0.1, 0.0]
    taken = []
    while not taken or taken[-1][0] < 4:
        taken.append(signal_index(batch)[0].tolist())
        batch.step(np.array([taken[-1]]))
    assert taken == [[0, 0], [0, 1], [0, 2], [0, 3], [0, 4], [4, 0]]


def test_signal_earns_more_than_equal_groups_and_less_than_with_known_rates():
    """The gain of the mean rate over 8 learners of every kind; never an illegal action, whatever the pools."""
    problem = Budget(prompts=64, updates=20, pools=3)
    instances = [problem.sample_instance(np.random.default_rng(seed)) for seed in range(8)]
    gained = {}
    for policy in (even, signal_index, oracle_signal):
        batch = Batch(problem, 8)
        batch.load(instances)
        while (batch.state.updates_left > 0).any():
            assert not batch.step(policy(batch)).illegal.any()
        assert batch.state.totals[:, ROLLOUTS].tolist() == [20 * 128] * 8
        gained[policy] = batch.state.totals[:, RATE_GAIN].mean()
    assert gained[oracle_signal] > gained[signal_index] > 1.2 * gained[even]


def test_a_plan_that_was_cut_off_is_still_one():
    problem = Budget(prompts=12, batch=4, updates=2)
    ((actions, rewards, *_),) = rollout(problem, [instance()], signal_index, steps=3)
    assert len(actions) == len(rewards) == 3


def test_hard_prompts_are_counted():
    _, batch = start()
    hard = int((batch.state.learner.rate[0] < HARD_THRESHOLD).sum())
    batch.step(np.array([batch.problem.noop_action]))
    assert batch.state.totals[0, HARD_PROMPTS] == hard


@pytest.mark.parametrize(
    ("params", "message"),
    [
        ({"batch": 200}, "Expected a batch of at most 128 prompts, got 200"),
        ({"levels": (4, 2)}, r"Expected ascending levels from 1 to 1000, got \(4, 2\)"),
        ({"levels": ()}, "Expected ascending levels"),
        ({"forget": 0.0}, "Expected 0 < forget <= 1, got 0.0"),
        ({"updates": 0}, "Expected updates from 1 to 100000, got 0"),
    ],
)
def test_a_parameter_out_of_range_is_a_clear_error(params, message):
    with pytest.raises(ValueError, match=message):
        Budget(**params)

"""Graded rewards are worth what GRPO makes of them: how far those of one prompt lie apart."""

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from allocenv import Allocator
from allocenv.problems.budget.allocator.rewards import equivalent_correct, power_sums_of_rewards

NAN = float("nan")


def trained(draw, prompts=8, group=8, steps=20, **arguments):
    """The rollouts [prompts] of the last five steps where `draw(prompt, n, rng)` gives rewards."""
    allocator, rng, ids, sizes = Allocator(n_prompts=prompts), np.random.default_rng(0), list(range(prompts)), []
    for _ in range(steps):
        counts = allocator.allocate(ids, group * prompts)
        rows = allocator.expand(counts)
        rewards = np.concatenate([draw(i, n, rng) for i, n in enumerate(counts.tolist())])
        allocator.observe_rewards(rows, rewards, **arguments)
        sizes.append(counts)
    return np.mean(sizes[-5:], axis=0)


@given(
    st.lists(st.tuples(st.integers(0, 12), st.integers(1, 12)), min_size=1, max_size=6),
    st.sampled_from([(0.0, 1.0), (-1.0, 1.0), (0.5, 1.5), (0.0, 100.0), (0.1, 0.2)]),
)
def test_rewards_of_two_values_give_the_number_at_the_upper_one(groups, values):
    low, high = values
    counts = [(min(k, n), n) for k, n in groups] + [(1, 2)]  # one group with both values tells which is which
    rewards = np.concatenate([[high] * k + [low] * (n - k) for k, n in counts])
    group = np.repeat(np.arange(len(counts)), [n for _, n in counts])
    correct, *_ = equivalent_correct(
        power_sums_of_rewards(rewards, group, len(counts)), np.zeros((0, 2)), np.zeros(len(counts))
    )
    assert correct.tolist() == [k for k, _ in counts]


def test_rewards_of_0_and_1_need_no_arithmetic():
    rng = np.random.default_rng(0)
    rewards, group = (rng.random(400) < 0.3).astype(float), np.repeat(np.arange(50), 8)
    fast = equivalent_correct(power_sums_of_rewards(rewards, group, 50), np.tile([1.0, 0.5], (3, 1)), np.zeros(50))
    slow = equivalent_correct(
        power_sums_of_rewards(rewards, group, 50), np.tile([1.0, 0.5 + 1e-9], (3, 1)), np.zeros(50)
    )
    for one, other in zip(fast, slow, strict=True):
        np.testing.assert_allclose(one[:50], other[:50], atol=1e-8)


def test_equal_rewards_teach_nothing_and_small_differences_little():
    groups = [[0.45] * 8, [0.05] * 8, [0.05, 0.45] * 4, [0.24, 0.26] * 4]
    sums = power_sums_of_rewards(np.concatenate(groups), np.repeat(np.arange(4), 8), 4)
    correct, *_ = equivalent_correct(sums, np.zeros((0, 2)), np.zeros(4))
    assert correct[:3].tolist() == [8, 0, 4]  # all on one side; half and half
    assert min(correct[3], 8 - correct[3]) < 1


def test_prompts_with_partial_credit_that_varies_get_the_rollouts():
    def f1(prompt, n, rng):
        return rng.uniform(0.05, 0.45, n) if prompt < 4 else np.full(n, 0.05 + 0.1 * (prompt - 4))

    sizes = trained(f1)
    assert sizes[:4].min() > 1.5 * sizes[4:].max()


@pytest.mark.parametrize("odd", [100.0, -10.0, 1e9])
@pytest.mark.parametrize("when", [0, 5])
def test_one_odd_reward_changes_what_is_known_of_its_own_prompt_only(odd, when):
    usual, disturbed = Allocator(n_low=8, n_up=8), Allocator(n_low=8, n_up=8)
    for step in range(10):
        for allocator in (usual, disturbed):
            rewards = np.repeat([1.0, 0.0, 1.0, 0.0], [8, 8, 4, 4])  # always, never, half solved
            rewards[-1] = odd if step == when and allocator is disturbed else 0.0
            allocator.allocate(["ant", "bee", "cow"], 24)
            allocator.observe_rewards(np.repeat(["ant", "bee", "cow"], 8), rewards)
    expected = usual.expected_rates(["ant", "bee"])
    assert disturbed.expected_rates(["ant", "bee"]) == pytest.approx(expected, abs=0.15)


def test_a_reward_for_form_on_top_of_correctness_leaves_groups_unequal():
    rates = np.array([0.0, 0.0, 0.05, 0.3, 0.3, 0.9, 1.0, 1.0])

    def draw(prompt, n, rng, form):
        return (rng.random(n) < rates[prompt]) + form

    plain = trained(lambda *of: draw(*of, form=0.0))
    assert trained(lambda *of: draw(*of, form=1.0)).tolist() == plain.tolist()
    assert plain[2:5].min() > plain[[0, 6, 7]].max()


def test_a_warning_says_where_every_prompt_seems_solved():
    with pytest.warns(UserWarning, match="report correctness alone"):
        trained(lambda prompt, n, rng: np.ones(n), steps=8)


@pytest.mark.parametrize("estimator", ["beta", "rasch"])
def test_outcomes_reported_one_by_one_count_as_one_group(estimator):
    whole, single = (Allocator(estimator=estimator, n_low=8, n_up=8) for _ in range(2))
    rng = np.random.default_rng(1)
    for _ in range(4):
        counts = whole.allocate(range(10), 80)
        single.allocate(range(10), 80)
        rows = rng.permutation(whole.expand(counts))
        rewards = (rng.random(len(rows)) < rows / 10).astype(float)
        whole.observe_rewards(rows, rewards)
        for row, reward in zip(rows.tolist(), rewards.tolist(), strict=True):
            single.observe_rewards([row], [reward])
        assert single.expected_rates(range(10)) == pytest.approx(whole.expected_rates(range(10)), abs=0.02)
    counts = single.allocate(["x"], 8)
    for correct in (0, 1, 0, 0, 1, 0, 0, 0):
        single.observe(["x"], [correct], [1])
    whole.allocate(["x"], 8)
    whole.observe(["x"], [2], [8])
    assert single.expected_rates(["x"]) == pytest.approx(whole.expected_rates(["x"]), abs=0.02)


def test_an_incomplete_group_is_learnt_when_its_prompt_is_allocated_again():
    allocator = Allocator()
    allocator.allocate(["x", "y"], 16)
    allocator.observe_rewards(["x"] * 5 + ["y"], [0.0] * 5 + [NAN])
    assert len(set(allocator.expected_rates(["x", "y"]).tolist())) == 1
    allocator.allocate(["x", "y"], 16)
    x, y = allocator.expected_rates(["x", "y"])
    assert x < y


def test_a_rollout_of_several_rows_counts_once():
    turns, plain = Allocator(), Allocator()
    for allocator in (turns, plain):
        allocator.allocate(["x"], 4)
    turns.observe_rewards(["x"] * 8, [0, 1, 0, 0, 0, 0, 0, 1], rollout_ids=[0, 0, 1, 1, 2, 2, 3, 3])
    plain.observe_rewards(["x"] * 4, [1, 0, 0, 1])
    assert turns.state_dict() == plain.state_dict()
    turns.allocate(["x"], 4)
    with pytest.warns(UserWarning, match="outcomes for 4 rollouts of prompt 'x', got 8.*rollout_ids"):
        turns.observe_rewards(["x"] * 8, [0.0] * 8)


def test_the_state_passes_torchs_default_load(tmp_path):
    torch = pytest.importorskip("torch")
    allocator = Allocator()
    allocator.allocate(["x", "y"], 16)
    allocator.observe_rewards(["x", "y", "y"], [0.2, 0.1, 0.4])  # incomplete groups too
    torch.save(allocator.state_dict(), tmp_path / "state.pt")
    other = Allocator()
    other.load_state_dict(torch.load(tmp_path / "state.pt"))
    assert other.state_dict() == allocator.state_dict()
    assert other.allocate(["x", "y"], 16).tolist() == allocator.allocate(["x", "y"], 16).tolist()

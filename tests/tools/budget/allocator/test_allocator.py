"""`Allocator` in a simulated training loop: what it chooses, how it resumes, and what it rejects."""

import json
from functools import partial

import numpy as np
import pytest
import torch
from scipy.stats import betabinom

from allocenv import Allocator
from allocenv.tools.budget.allocator.shuffling_estimate import mixed_chances

NAN = float("nan")
AGENT = "budget_two_stage"

# A third of the prompts is never solved, a third half the time, and a third always.
RATES = np.tile([0.0, 0.5, 1.0], 200)
KINDS = np.tile(["hard", "middle", "easy"], 200)

make_allocator = partial(Allocator, rule="value_per_token")  # the default rule has its own tests


def train(allocator, rates, n_steps, n_groups=20, lengths=None, reward_of=np.asarray, seed=0):
    """Return the rows of each batch."""
    rng = np.random.default_rng(seed)
    batches = []
    for _ in range(n_steps):
        rows = allocator.choose(n_groups)
        is_correct = rng.random(len(rows)) < rates[rows]
        allocator.observe(rows, reward_of(is_correct), None if lengths is None else lengths[rows])
        batches.append(rows)
    return np.array(batches)


# Choosing


@pytest.mark.slow
@pytest.mark.parametrize("agent", [None, AGENT])
def test_it_finds_the_prompts_with_both_outcomes(agent):
    batches = train(make_allocator(len(RATES), agent=agent), RATES, 100, n_groups=25)
    assert (RATES[batches[60:]] == 0.5).mean() > 0.75


@pytest.mark.parametrize("agent", [None, AGENT])
@pytest.mark.parametrize(("n_prompts", "n_groups"), [(1, 1), (7, 7), (70, 9), (130, 130), (600, 101)])
def test_a_batch_has_distinct_prompts_in_equal_groups(agent, n_prompts, n_groups):
    allocator = make_allocator(n_prompts, KINDS[:n_prompts], group_size=4, agent=agent)

    for rows in train(allocator, RATES, 5, n_groups):
        groups = rows.reshape(n_groups, 4)
        assert (groups == groups[:, :1]).all()
        assert len(set(rows.tolist())) == n_groups


def test_it_chooses_by_source_if_no_prompt_returns():
    rates = np.tile(RATES, 100)
    batches = train(make_allocator(len(rates), np.tile(KINDS, 100), min_share=0), rates, 40)

    assert len(np.unique(batches)) == 40 * 20
    assert (rates[batches[10:]] == 0.5).mean() > 0.85


@pytest.mark.slow
@pytest.mark.parametrize("agent", [None, AGENT])
def test_no_source_starves_however_small_or_hopeless(agent):
    sources = np.array(["useful"] * 490 + ["hopeless"] * 100 + ["tiny"] * 10)
    rates = np.where(sources == "useful", 0.5, 0.0)
    chosen = sources[train(make_allocator(600, sources, agent=agent), rates, 150)[50:]]

    for source in ("hopeless", "tiny"):
        assert 0.45 < (chosen == source).mean() / (sources == source).mean() < 0.75


def test_without_a_minimum_share_a_hopeless_source_is_abandoned():
    sources = np.arange(600) < 100
    batches = train(make_allocator(600, sources, min_share=0), np.where(sources, 0.0, 0.5), 100)
    assert sources[batches[50:]].mean() < 0.01


def test_short_prompts_are_preferred_and_a_batch_keeps_to_its_tokens():
    lengths = np.tile([100, 1000], 300)
    allocator = make_allocator(600)
    batches = train(allocator, np.full(600, 0.5), 60, lengths=lengths)
    assert (lengths[batches[30:]] == 100).mean() > 0.8
    assert allocator.stats()["tokens"] == lengths[batches].sum()

    rows = allocator.choose(50, max_tokens=6000)
    assert 4500 < lengths[rows].sum() <= 6300
    assert len(allocator.choose(50, max_tokens=1)) == allocator.group_size


def test_it_chooses_among_the_candidates_that_it_is_given():
    allocator = make_allocator(10)
    allocator.observe_groups([4, 5, 6], n_correct=[0, 4, 8], n_rollouts=[8, 8, 8])
    assert allocator.choose(1, candidates=[4, 5, 6]).tolist() == [5, 5, 5]


def test_knapsack_rl_takes_every_prompt_and_gives_the_large_groups_to_those_with_both_outcomes():
    rates = np.tile([0.0, 0.12, 1.0], 20)
    batches = train(make_allocator(60, group_size=8, rule="knapsack_rl"), rates, 18)
    sizes = np.bincount(batches[9:].ravel()) / 3

    assert (np.bincount(batches[:3].ravel()) == 8).all()
    assert sizes.min() >= 2
    assert sizes[rates == 0.12].mean() > 3 * sizes[rates == 1].mean()


def test_shuffling_takes_every_prompt_once_in_each_epoch_whatever_it_has_learned():
    allocator = make_allocator(600, KINDS, rule="shuffle", group_size=8)
    epochs = train(allocator, RATES, 90).reshape(3, -1)

    assert all((np.bincount(rows) == 8).all() for rows in epochs)
    assert epochs[0].tolist() != epochs[1].tolist()
    assert allocator.stats()["mixed_groups_if_shuffled"] == allocator.stats()["mixed_groups"]
    assert RATES[allocator.choose(200, candidates=np.argsort(RATES))].mean() == pytest.approx(0.5, abs=0.08)


# Comparing with shuffling


def steady_rates(step, rng):
    """Return rates that are spread like those of a real run."""
    return np.random.default_rng(1).beta(0.31, 0.45, 600)


def settling_rates(step, rng):
    """Return the rates of a model that grows sure of its answers, and whose earlier outcomes soon say nothing."""
    return 1 / (1 + np.exp(rng.uniform(-1, 1, 600) * (4 + step / 6)))


@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, {"group_size": 8}, {"group_size": 8, "rule": "knapsack_rl"}])
@pytest.mark.parametrize("rates_at", [steady_rates, settling_rates])
@pytest.mark.parametrize("penalty", [0, 0.05])
def test_it_estimates_the_mixed_groups_that_shuffling_would_find(options, rates_at, penalty):
    rng = np.random.default_rng(0)
    allocator = make_allocator(600, **options)
    shares = []
    for step in range(160):
        rates = rates_at(step, rng)
        rows = allocator.choose(24)
        is_correct = rng.random(len(rows)) < rates[rows]
        allocator.observe(rows, is_correct - penalty * rng.random(len(rows)))

        stats = allocator.stats()
        of_shuffling = np.mean(1 - rates**allocator.group_size - (1 - rates) ** allocator.group_size)
        shares.append((stats["mixed_groups_if_shuffled"], of_shuffling))
        assert stats["mixed_groups"] == np.mean([np.ptp(1 * is_correct[rows == row]) for row in set(rows)])

    estimated, true = np.mean(shares[80:], axis=0)
    assert estimated == pytest.approx(true, abs=0.05)


def test_prompts_that_are_never_tried_again_make_the_estimate_understate_the_gain():
    allocator = make_allocator(600, group_size=8)
    train(allocator, RATES, 100, n_groups=24)

    stats = allocator.stats()
    assert 1 / 3 < stats["mixed_groups_if_shuffled"] < stats["mixed_groups"] / 2


def test_without_a_choice_of_its_own_it_claims_no_gain():
    allocator = make_allocator(4)
    allocator.observe([0, 0, 1, 1], [1, 0, 1, 1])
    assert allocator.stats()["mixed_groups_if_shuffled"] == allocator.stats()["mixed_groups"] == 0.5


def test_the_chance_of_a_mixed_group_is_that_of_the_beta_binomial_distribution():
    alpha, beta, sizes = np.array([0.1, 3.0, 2.0]), np.array([0.4, 1.0, 2.0]), np.array([8, 3, 1])
    expected = 1 - betabinom.pmf(0, sizes, alpha, beta) - betabinom.pmf(sizes, sizes, alpha, beta)
    assert mixed_chances(alpha, beta, sizes) == pytest.approx(expected)


# Long runs


def mixed_shares(allocator, rates, passes, lengths=None, candidates=None):
    """Return the share of groups with a gradient in each pass. A pass has 8 rollouts per prompt, in 16 batches."""
    rng = np.random.default_rng(0)
    shares = []
    for _ in range(16 * passes):
        rows = allocator.choose(len(rates) // (2 * allocator.group_size), candidates)
        allocator.observe(rows, rng.random(len(rows)) < rates[rows], None if lengths is None else lengths[rows])
        shares.append(allocator.stats()["mixed_groups"])
    return np.reshape(shares, (passes, 16)).mean(axis=1)


@pytest.mark.slow
@pytest.mark.filterwarnings("error")
def test_after_30_passes_it_has_twice_as_many_gradients_as_shuffling():
    shares = mixed_shares(make_allocator(600), RATES, passes=30)
    assert shares.min() > 0.25
    assert shares[-1] >= 0.5


@pytest.mark.slow
@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("group_size", [3, 8])
def test_short_solved_prompts_do_not_take_over_a_long_run(group_size):
    lengths = np.where(RATES == 1, 400, 1000)
    shares = mixed_shares(make_allocator(600, group_size=group_size), RATES, passes=40, lengths=lengths)
    assert shares[-10:].mean() > 0.5


def test_it_keeps_up_with_shuffling_if_nearly_all_prompts_are_useful():
    shares = mixed_shares(make_allocator(1200), np.repeat([0.0, 0.5], [120, 1080]), passes=5)
    assert shares.min() > 0.65  # shuffling has 0.675, and the standard error is 0.008


@pytest.mark.slow
def test_a_run_is_long_if_its_candidates_are_a_small_part_of_the_data_set():
    shares = mixed_shares(make_allocator(60_000), RATES, passes=20, candidates=np.arange(600))
    assert shares[-5:].mean() > 0.5


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("reward", [0.0, 1.0])
def test_only_prompts_that_lose_an_outcome_put_the_rewards_in_doubt(reward):
    allocator = make_allocator(600)
    constant_rows, useful_rows = np.split(np.repeat(np.arange(600), 2), 2)
    allocator.observe([*constant_rows, *useful_rows], [reward] * 600 + [0.0, 1.0] * 300)
    allocator.observe(constant_rows, [reward] * 600)

    with pytest.warns(UserWarning, match="harder prompts" if reward else "token limit"):
        allocator.observe(useful_rows, [reward] * 600)


# Rewards


def test_the_scale_of_the_rewards_does_not_matter():
    plain = train(make_allocator(600), RATES, 30)
    with_format_reward = train(make_allocator(600), RATES, 30, reward_of=lambda is_correct: 1.0 + 5.0 * is_correct)
    np.testing.assert_array_equal(with_format_reward, plain)


def test_prompts_whose_partial_credit_varies_are_chosen():
    rng = np.random.default_rng(0)
    varies = RATES == 0.5
    constant_credit = rng.uniform(0.05, 0.45, len(RATES))

    allocator = make_allocator(len(RATES))
    for _ in range(60):
        rows = allocator.choose(20)
        allocator.observe(rows, np.where(varies[rows], rng.uniform(0.05, 0.45, len(rows)), constant_credit[rows]))

    assert varies[allocator.choose(100)].mean() > 0.75


@pytest.mark.parametrize("outlier", [100.0, -10.0, 1e9])
@pytest.mark.parametrize("outlier_step", [0, 5])
def test_an_outlier_changes_only_the_estimate_of_its_own_prompt(outlier, outlier_step):
    allocator = make_allocator(3)
    for step in range(10):
        rewards = np.repeat([1.0, 0.0, 1.0, 0.0], [8, 8, 4, 4])  # always, never and half solved
        rewards[-1] = outlier if step == outlier_step else 0.0
        allocator.observe(np.repeat([0, 1, 2], 8), rewards)

    alpha, beta, _ = allocator.estimates([0, 1])
    assert alpha / (alpha + beta) == pytest.approx([1, 0], abs=0.15)


def share_of_open_prompts(reward_of, seed=0, **options):
    """Return the share of the choices that ten open prompts get, among ninety that are solved and half as long."""
    rng = np.random.default_rng(seed)
    rates = np.repeat([0.5, 1.0], [10, 90])
    lengths = np.repeat([2000, 1000], [10, 90])
    allocator = make_allocator(100, **options)

    batches = []
    for _ in range(40):
        rows = allocator.choose(10)
        tokens = lengths[rows] * rng.uniform(0.8, 1.2, len(rows))
        allocator.observe(rows, reward_of(rng.random(len(rows)) < rates[rows], tokens), tokens)
        batches.append(rows)
    return (np.array(batches) < 10).mean()


@pytest.mark.slow
@pytest.mark.parametrize("penalty", [1e-9, 1e-6, 1e-4])
def test_a_length_penalty_does_not_make_solved_prompts_look_informative(penalty):
    for seed in range(5):  # with some, the first batches have only solved prompts
        plain = share_of_open_prompts(lambda is_correct, tokens: is_correct, seed)
        penalised = share_of_open_prompts(lambda is_correct, tokens: is_correct - penalty * tokens, seed)
        assert penalised > 0.8 * plain > 0.15


@pytest.mark.parametrize("rule", ["value_per_token", "knapsack_rl"])
def test_with_a_noisy_reward_model_it_warns_and_shuffles(rule):
    rng = np.random.default_rng(1)
    with pytest.warns(UserWarning, match="chosen at random"):
        share = share_of_open_prompts(lambda is_correct, tokens: rng.normal(is_correct, 0.5), rule=rule)
    assert share == pytest.approx(0.1, abs=0.01)


def test_it_shuffles_given_candidates_too_and_only_while_the_rewards_are_noisy():
    rng = np.random.default_rng(1)
    allocator = make_allocator(600)
    train(allocator, RATES, 10, reward_of=lambda is_correct: 0.01 * rng.normal(size=len(is_correct)))
    assert allocator.stats()["shuffling"] == 1
    assert allocator.choose(100, candidates=np.arange(600)).mean() == pytest.approx(300, abs=50)

    batches = train(allocator, RATES, 100, reward_of=lambda is_correct: rng.normal(is_correct, 0.01))
    assert allocator.stats()["shuffling"] == 0
    assert (RATES[batches[60:]] == 0.5).mean() > 0.7


def test_rollouts_may_come_in_any_order_and_as_tensors():
    plain = make_allocator(3)
    plain.observe([0, 0, 0, 1, 1], [1, 0, NAN, 1, 1], [5, 6, 9, 7, 8])

    shuffled = make_allocator(3)
    shuffled.observe(*map(torch.tensor, ([1, 0, 1, 0, 0], [1, 0, 1, 1, NAN], [8, 6, 7, 5, 9])))
    assert shuffled.state_dict() == plain.state_dict()


@pytest.mark.parametrize("rewards", [[1.0, None, 0.0], np.array([True, None, False]), [1, NAN, 0]])
def test_a_rollout_without_a_reward_is_neither_right_nor_wrong(rewards):
    plain = make_allocator(4)
    plain.observe([1, 1], [1, 0])

    allocator = make_allocator(4)
    allocator.observe([1, 1, 1], rewards)
    np.testing.assert_equal(allocator.estimates([1]), plain.estimates([1]))


def test_a_prompt_without_rewards_costs_its_tokens_and_loses_priority():
    allocator = make_allocator(4)
    allocator.observe([1, 1, 1], [NAN] * 3, [8000] * 3)

    assert (allocator.stats()["tokens"], allocator.stats()["unscored_rollouts"]) == (24000, 3)
    assert allocator.choose(1, candidates=[1, 2]).tolist() == [2, 2, 2]


def test_a_missing_reward_is_no_surprise_among_solved_prompts():
    allocator = make_allocator(100)
    train(allocator, np.full(100, 0.9), 1, n_groups=30, lengths=np.ones(100))
    unscored, untried = np.flatnonzero(allocator.arrays()["n_visits"][0] == 0)[:2]
    allocator.observe([unscored] * 3, [None] * 3)

    assert allocator.choose(1, candidates=[unscored, untried])[0] == untried


def test_a_batch_keeps_to_its_tokens_while_shuffling():
    allocator = make_allocator(600)
    train(allocator, RATES, 5, lengths=np.full(600, 100), reward_of=np.random.default_rng(0).normal)
    assert len(allocator.choose(50, max_tokens=6000)) == 60


def test_rows_with_the_same_id_are_one_question():
    ids = np.tile(np.arange(60), 100)
    allocator = make_allocator(len(ids), ids=ids)
    batches = ids[train(allocator, RATES[ids], 40, n_groups=10)]

    assert (RATES[batches[20:]] == 0.5).mean() > 0.65
    assert all(len(set(questions)) == 10 for questions in batches.tolist())
    assert allocator.stats()["tried_prompts"] > 0.9


def test_it_warns_if_every_prompt_seems_solved():
    with pytest.warns(UserWarning, match="report correctness alone"):
        train(make_allocator(600), np.ones(600), 15)


@pytest.mark.parametrize("reward", [0.0, -1.0, NAN])
def test_it_warns_once_if_nothing_is_solved(reward):
    allocator = make_allocator(1000)
    with pytest.warns(UserWarning, match="token limit.*reward function") as caught:
        train(allocator, np.zeros(1000), 20, n_groups=32, reward_of=lambda is_correct: is_correct + reward)
    assert len(caught) == 1


def test_it_warns_if_nothing_is_solved_in_a_few_prompts_that_keep_returning():
    with pytest.warns(UserWarning, match="token limit"):
        train(make_allocator(20), np.zeros(20), 15)


def test_it_warns_about_groups_of_one_and_shuffles():
    allocator = make_allocator(4)
    with pytest.warns(UserWarning, match="single rollout"):
        allocator.observe([0, 1, 2], [1, 0, 1])
    assert allocator.stats()["shuffling"] == 1


# Resuming


def through_json(allocator, other, folder):
    other.load_state_dict(json.loads(json.dumps(allocator.state_dict())))


def through_torch(allocator, other, folder):
    torch.save(allocator.state_dict(), folder / "state.pt")
    other.load_state_dict(torch.load(folder / "state.pt"))


def through_a_file(allocator, other, folder):
    allocator.save(folder / "allocator.npz")
    other.load(folder / "allocator.npz")


@pytest.mark.slow
@pytest.mark.parametrize("transfer", [through_json, through_torch, through_a_file])
@pytest.mark.parametrize("rule", ["value_per_token", "shuffle", "knapsack_rl"])
def test_a_restored_allocator_continues_exactly(transfer, rule, tmp_path):
    options = {"lengths": 1 + np.arange(600), "reward_of": lambda is_correct: 0.3 + 0.4 * is_correct}
    allocator = make_allocator(600, KINDS, rule=rule, seed=1)
    train(allocator, RATES, 97, **options)

    restored = make_allocator(600, KINDS, rule=rule, seed=2)
    transfer(allocator, restored, tmp_path)

    np.testing.assert_array_equal(train(restored, RATES, 40, **options), train(allocator, RATES, 40, **options))
    np.testing.assert_equal(restored.arrays(), allocator.arrays())


def test_a_restored_allocator_goes_on_shuffling(tmp_path):
    rng = np.random.default_rng(0)
    allocator = make_allocator(600)
    train(allocator, RATES, 5, reward_of=rng.normal)

    restored = make_allocator(600)
    through_json(allocator, restored, tmp_path)
    assert restored.stats()["shuffling"] == 1
    np.testing.assert_array_equal(restored.choose(20), allocator.choose(20))


# Errors


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda allocator: allocator.choose(5), "n_groups: a whole number from 1 to 4, got 5"),
        (lambda allocator: allocator.choose(1, candidates=[1, 1]), "row 1 twice"),
        (lambda allocator: allocator.choose(1, max_tokens=NAN), "max_tokens above 0"),
        (lambda allocator: allocator.observe([0, 4], [1, 1]), "from 0 to 3, got 4 at index 1"),
        (lambda allocator: allocator.observe(["a"], [1]), "rows: a list of whole numbers"),
        (lambda allocator: allocator.observe([0, 0], [1]), "one for each of 2 rows, got 1"),
        (lambda allocator: allocator.observe([0], [np.inf]), "finite numbers, or NaN"),
        (lambda allocator: allocator.observe([0], np.ones((1, 2))), "rewards: a list of numbers"),
        (lambda allocator: allocator.observe([0], [1], [-5]), "tokens: finite numbers of at least 0"),
        (lambda allocator: allocator.observe_groups([0], [9], [8]), "at most n_rollouts"),
        (lambda allocator: allocator.load_state_dict({}), "a state from Allocator.state_dict"),
        (lambda allocator: allocator.load_state_dict(make_allocator(5).state_dict()), "the state of this data set"),
        (lambda allocator: allocator.load_state_dict(make_allocator(4, rule="knapsack_rl").state_dict()), "the rule"),
        (lambda allocator: allocator.load("nowhere.npz"), "nowhere.npz"),
        (lambda allocator: make_allocator(0), "n_prompts"),
        (lambda allocator: make_allocator(4, ["a"]), "one for each of 4 prompts"),
        (lambda allocator: make_allocator(2, ids=["a", None]), "ids: one for every row, got None at index 1"),
        (lambda allocator: make_allocator(4, group_size=1), "group_size: a whole number from 2 to 128"),
        (lambda allocator: make_allocator(4, rule="best"), "retry, shuffle, value_per_token, knapsack_rl"),
        (lambda allocator: make_allocator(4, rule="shuffle", agent=AGENT), "either an agent or the rule shuffle"),
        (lambda allocator: make_allocator(4, min_share=2), "min_share"),
        (lambda allocator: make_allocator(4, agent="look_ahead"), "It is a heuristic for vm"),
    ],
)
def test_a_mistake_gives_one_line_and_changes_nothing(call, message):
    allocator = make_allocator(4)
    train(allocator, RATES, 2, n_groups=1)
    state = allocator.state_dict()

    with pytest.raises(ValueError, match=message) as error:
        call(allocator)
    assert "\n" not in str(error.value)
    assert allocator.state_dict() == state


@pytest.mark.parametrize("name", ["ids", "sources"])
@pytest.mark.parametrize("other", [["x", "y", "z"], ["b", "a", "c"], ["a", "a", "c"], ["ab", "", "c"], None])
def test_a_state_fits_only_the_same_labels_in_the_same_order(name, other, tmp_path):
    allocator = make_allocator(3, **{name: ["a", "b", "c"]})
    stranger = make_allocator(3, **{name: other})
    allocator.save(tmp_path / "state.npz")

    make_allocator(3, **{name: np.array(["a", "b", "c"])}).load(tmp_path / "state.npz")
    with pytest.raises(ValueError, match=f"the same {name}"):
        stranger.load(tmp_path / "state.npz")
    with pytest.raises(ValueError, match=f"the same {name}"):
        allocator.load_state_dict(stranger.state_dict())

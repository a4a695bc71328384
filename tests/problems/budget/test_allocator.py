"""The drop-in allocator: exact totals, any prompt ids, clear errors, and a state that goes on bit by bit."""

import copy

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import allocenv
from allocenv.problems.budget.allocator.allocator import Allocator
from allocenv.problems.budget.allocator.knapsack import allocate
from allocenv.problems.budget.allocator.prompt_ids import PromptIndex
from allocenv.problems.budget.estimators import DiscountedBeta, LastRewards
from allocenv.problems.budget.values import VALUES, Value
from allocenv.utils.errors import InputError

IDS = ["a", "b", 7, ("set", 7)]


def trained(estimator="beta", steps=6, **arguments):
    """An allocator that has seen some steps of 12 of 30 prompts, and its generator."""
    allocator, rng = Allocator(estimator=estimator, **arguments), np.random.default_rng(0)
    for _ in range(steps):
        step(allocator, rng)
    return allocator, rng


def step(allocator, rng):
    prompts = [f"p{i}" for i in rng.permutation(30)[:12]]
    counts = allocator.allocate(prompts, 96)
    allocator.observe(prompts, rng.binomial(counts, rng.random(12)), counts, counts * 100)
    return counts


def test_it_is_a_public_name():
    assert allocenv.Allocator is Allocator


def test_the_counts_sum_to_the_total_and_keep_the_bounds():
    allocator = Allocator(n_low=1, n_up=9)
    counts = allocator.allocate(IDS, 20)
    assert counts.dtype == np.int64
    assert counts.tolist() == [5, 5, 5, 5]  # nothing is known, so all are alike
    allocator.observe(IDS, [0, 2, 5, 5], counts)
    again = allocator.allocate(IDS, 20)
    assert again.sum() == 20
    assert 1 <= again.min() < again.max() <= 9


def test_it_allocates_exactly_what_the_estimator_and_the_solver_say():
    allocator, twin, rng = Allocator(forget=0.8, n_prompts=5), DiscountedBeta(5, 0.8), np.random.default_rng(3)
    for _ in range(5):
        counts = allocator.allocate(range(5), 40)
        assert counts.tolist() == allocate(VALUES["infogain"], twin.posterior(range(5)), 40, 2, 128).tolist()
        correct = rng.binomial(counts, [0.0, 0.1, 0.4, 0.9, 1.0])
        allocator.observe(range(5), correct, counts)
        twin.observe(range(5), correct, counts)


@pytest.mark.parametrize("estimator", ["beta", "rasch", LastRewards])
def test_new_prompts_may_come_at_any_time(estimator):
    allocator = Allocator(estimator=estimator)
    for size in (2, 3, 40):
        prompts = list(range(size))
        counts = allocator.allocate(prompts, 8 * size)
        allocator.observe(prompts, counts // 2, counts)
    assert allocator.stats()["prompts_known"] == 40
    assert allocator.expected_rates([0]) == pytest.approx(0.5, abs=0.05)


def test_growing_changes_nothing_of_what_was_learnt():
    small, large = Allocator(estimator="beta"), Allocator(estimator="beta", n_prompts=100)
    for allocator in (small, large):
        allocator.allocate(range(4), 32)
        allocator.observe(range(4), [0, 1, 4, 8], [8] * 4)
        allocator.allocate(range(50, 90), 320)
    assert small.expected_rates(range(4)).tolist() == large.expected_rates(range(4)).tolist()


def test_ids_may_be_text_numbers_and_tuples_in_lists_and_arrays():
    allocator = Allocator()
    allocator.allocate(IDS, 8)
    allocator.observe(np.array(["b", "a"]), [1, 2], [2, 2])
    allocator.observe(np.array([7]), [0], [2])
    allocator.observe([np.int64(7), ("set", np.int64(7))], [0, 1], [1, 1])
    allocator.observe(np.array(IDS[:3], object), [0, 0, 0], [1, 1, 1])
    assert allocator.stats()["prompts_known"] == 4


def test_expanding_repeats_the_rows():
    assert Allocator().expand(np.array([2, 0, 1])).tolist() == [0, 0, 2]
    with pytest.raises(ValueError, match="counts"):
        Allocator().expand([1.5])


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda a: a.allocate(IDS, 7), r"from 8 to 512 rollouts \(4 prompts with 2 to 128 each\), got 7"),
        (lambda a: a.allocate(IDS, 513), "got 513"),
        (lambda a: a.allocate(IDS, 8.5), "got 8.5"),
        (lambda a: a.allocate(IDS, float("nan")), "got nan"),
        (lambda a: a.allocate(IDS, "many"), "got 'many'"),
        (lambda a: a.allocate("abc", 8), "a list of strings or integers, got 'abc'"),
        (lambda a: a.allocate(["a", "a"], 8), "'a' twice"),
        (lambda a: a.allocate([1.5, 2], 8), "got 1.5"),
        (lambda a: a.allocate([None], 8), "NoneType"),
        (lambda a: a.allocate([["a"]], 8), "list"),
        (lambda a: a.allocate([True], 8), "bool"),
        (lambda a: a.allocate(IDS, 100, costs=[1, 2, 3]), "costs"),
        (lambda a: a.allocate(IDS, 100, costs=[1, 2, 0, 1]), "above 0"),
        (lambda a: a.allocate(IDS, 100, costs=[20] * 4), "at least 160 tokens"),
        (lambda a: a.allocate(IDS, 100, costs="observed"), "before using costs"),
        (lambda a: a.observe(["new"], [0], [2]), "allow_new=True.*'new'"),
        (lambda a: a.observe(["n1", "n2", "n3"], [0] * 3, [2] * 3), "'n1' and 2 more"),
        (lambda a: a.observe(["a"], [3], [2]), "n_correct <= n_rollouts, got 3 of 2 for prompt 'a'"),
        (lambda a: a.observe(["a", "b"], [1, float("nan")], [2, 2]), "n_correct of at least 0, got nan for prompt 'b'"),
        (lambda a: a.observe(["a"], [0], [1.5]), "a whole number, got 1.5"),
        (lambda a: a.observe_rewards(["a", "b"], [1.0]), "rewards: 2 numbers"),
        (lambda a: a.observe_rewards(["a"], ["x"]), "rewards: 1 numbers"),
        (lambda a: a.observe_rewards(["a"], [float("inf")]), "finite numbers, or NaN for none, got inf at index 0"),
        (lambda a: a.observe_rewards(["new"], [1.0]), "allow_new"),
        (lambda a: a.observe_rewards(["a", "a"], [1.0, 0.0], rollout_ids=[1]), "rollout_ids"),
        (lambda a: a.observe(["a"], [-1], [2]), "got -1"),
        (lambda a: a.observe(["a"], [1], [float("inf")]), "got inf"),
        (lambda a: a.observe(["a"], [1, 1], [2]), "one for each prompt id"),
        (lambda a: a.observe(["a"], ["x"], [2]), "n_correct: 1 numbers"),
        (lambda a: a.observe(["a"], [1], [2], tokens=[float("nan")]), "tokens"),
        (lambda a: a.expected_rates(["new"]), "known prompt ids, got 'new'"),
    ],
)
def test_a_mistake_is_one_clear_line_and_changes_nothing(call, message):
    allocator = Allocator()
    allocator.allocate(IDS, 16)
    before = allocator.state_dict()
    with pytest.raises(ValueError, match=message) as error:
        call(allocator)
    assert "\n" not in str(error.value)
    assert allocator.state_dict() == before


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"n_low": 3, "n_up": 2}, "n_low <= n_up"),
        ({"n_low": -1}, "n_low"),
        ({"n_up": 2.5}, "n_up"),
        ({"value": "worth"}, "infogain"),
        ({"value": "variance", "n_low": 1}, "n_low >= 2"),
        ({"estimator": "gamma"}, "beta, rasch"),
        ({"estimator": "rasch", "forget": 0.5}, "forget"),
        ({"forget": 0}, "0 < forget <= 1"),
    ],
)
def test_settings_that_make_no_sense_are_refused(arguments, message):
    with pytest.raises(ValueError, match=message):
        Allocator(**arguments)


@pytest.mark.parametrize("suffix", ["npz", "json"])
@pytest.mark.parametrize("estimator", ["beta", "rasch"])
def test_a_killed_trainer_goes_on_bit_by_bit(tmp_path, estimator, suffix):
    allocator, rng = trained(estimator, value=Value(0, 0.5, 1.5))
    path = tmp_path / f"state.{suffix}"
    allocator.save(path)
    loaded = Allocator.load(path)
    assert loaded.stats() == allocator.stats()
    twin = np.random.default_rng()
    twin.bit_generator.state = rng.bit_generator.state
    for _ in range(4):
        assert step(loaded, twin).tolist() == step(allocator, rng).tolist()
        assert loaded.state_dict() == allocator.state_dict()
    assert list(tmp_path.iterdir()) == [path]


def test_a_state_is_a_copy_and_fits_a_checkpoint(tmp_path):
    allocator, rng = trained()
    state = allocator.state_dict()
    kept = copy.deepcopy(state)
    counts = step(allocator, rng)
    assert state == kept
    other, again = Allocator(), np.random.default_rng(0)
    other.load_state_dict(state)
    for _ in range(6):
        step(Allocator(), again)  # the same draws
    assert step(other, again).tolist() == counts.tolist()


@pytest.mark.parametrize("content", [b"", b"junk", b"[]", b"{}", b'{"format": "1", "settings": "{}"}', b'{"ids": 3}'])
@pytest.mark.parametrize("suffix", ["npz", "json"])
def test_a_file_that_is_no_state_is_refused_in_one_line(tmp_path, content, suffix):
    path = tmp_path / f"bad.{suffix}"
    path.write_bytes(content)
    with pytest.raises(ValueError, match=r"bad|tate") as error:
        Allocator.load(path)
    assert "\n" not in str(error.value)


def test_a_cut_file_is_refused(tmp_path):
    allocator, _ = trained()
    allocator.save(tmp_path / "s.npz")
    whole = (tmp_path / "s.npz").read_bytes()
    (tmp_path / "s.npz").write_bytes(whole[: len(whole) // 2])
    with pytest.raises(InputError, match=r"s\.npz"):
        Allocator.load(tmp_path / "s.npz")
    with pytest.raises(InputError, match=r"gone\.npz"):
        Allocator.load(tmp_path / "gone.npz")


def test_a_state_of_another_kind_changes_nothing():
    allocator, _ = trained()
    before = allocator.state_dict()
    rasch, _ = trained("rasch")
    for state in (rasch.state_dict(), {}, {"format": "0"}, {**before, "ids": "[1,1]"}, {**before, "tokens": [0.0]}):
        with pytest.raises(ValueError, match="Expected"):
            allocator.load_state_dict(state)
        assert allocator.state_dict() == before


def test_tokens_make_long_prompts_dear():
    allocator = Allocator()
    allocator.allocate(["short", "long", "unseen"], 24)
    allocator.observe(["short", "long"], [4, 4], [8, 8], tokens=[8 * 100, 8 * 900])
    counts = allocator.allocate(["short", "long"], 12_000, costs="observed")
    assert counts[0] > counts[1]
    # One rollout of the pool's mean counts with the eight seen: (800 + 500) / 9 and (7200 + 500) / 9.
    assert counts @ [1300 / 9, 7700 / 9] <= 12_000
    own = allocator.allocate(["short", "long"], 40, costs=[1, 1])
    assert own.tolist() == [20, 20]


def test_the_figures_are_those_of_the_allocation_and_of_what_came_out():
    allocator = Allocator(value="gradient")
    counts = allocator.allocate(["x", "y"], 16)
    stats = allocator.stats()
    # Beta(.5, .5) and N = 8: E[p^8] = E[(1-p)^8] = .5 * 1.5 * ... * 7.5 / 8! = .196380615
    assert stats["effective_prompts"] == pytest.approx(1 - 2 * 0.196380615)
    assert stats["value"] == pytest.approx(1 - 2 * 0.196380615)
    assert stats["effective_rollouts"] == stats["effective_prompts"]
    assert stats["max_rollouts"] == 8
    allocator.observe(["x", "y"], [0, 3], counts)
    stats = allocator.stats()
    assert (stats["observed_effective_prompts"], stats["observed_effective_rollouts"]) == (0.5, 0.5)
    assert stats["observed_rate"] == 3 / 16


@settings(max_examples=25)
@given(
    st.lists(st.one_of(st.text(max_size=5), st.integers(), st.tuples(st.text(max_size=3), st.integers())), unique=True)
)
def test_ids_survive_their_file(ids):
    index = PromptIndex(ids)
    assert PromptIndex.from_json(index.to_json()).look_up(ids).indices.tolist() == list(range(len(ids)))


def test_shares_in_place_of_counts_are_remarked():
    allocator, ids = Allocator(), list(range(8))
    allocator.allocate(ids, 64)
    with pytest.warns(UserWarning, match="looks like fractions"):
        allocator.observe(ids, np.linspace(0, 1, 8), np.full(8, 8))

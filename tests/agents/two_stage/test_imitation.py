"""Imitation: its loss, learning, resuming, and the episodes that it learns from."""

from dataclasses import replace
from math import log

import numpy as np
import pytest
import torch

import allocenv
from allocenv.agents.two_stage.examples import Examples, without_duplicates
from allocenv.agents.two_stage.expert_episodes import ExpertEpisodes
from allocenv.agents.two_stage.imitation import Imitation, Imitator, any_of_loss
from allocenv.core.batch import Batch
from allocenv.core.rollout import rollout
from allocenv.problems.budget.solvers.planned import PlannedPolicy
from allocenv.problems.budget.spec import SPEC as BUDGET_SPEC
from allocenv.problems.registry import make_problem
from tests.support.toy_problem import Toy


class ToyWithExpert(Toy):
    """The toy problem with an expert, which places the items in order, each into the bin with the most room."""

    has_snapshot = True

    def steps_left(self, state, row):
        return int(state.steps_left[row])

    def snapshot(self, instance, state, row):
        return state.room[row].copy(), np.flatnonzero(state.bin_of[row] < 0)

    def expert_plan(self, snapshot, max_steps, rng):
        room, waiting_items = snapshot

        actions = []
        for item in waiting_items[: min(max_steps, room.sum())]:
            actions.append((item, room.argmax()))
            room[room.argmax()] -= 1

        rewards = [item + 1.0 for item, _ in actions]
        return np.array(actions, np.int32), np.array(rewards)


allocenv.register(allocenv.ProblemSpec(ToyWithExpert, expert=ToyWithExpert.expert_plan))


@pytest.fixture
def make_imitator(network_for):
    """A function that returns an imitator with a new network for these variants of a problem."""

    def make(*problems, **settings):
        defaults = {"rounds": 20, "rows": 8, "batch_size": 8, "epochs": 2, "learning_rate": 1e-2}
        return Imitator(network_for(problems[0]), list(problems), Imitation(**defaults | settings))

    return make


def mean_metrics(rounds):
    return {name: np.mean([metrics[name] for metrics in rounds]) for name in rounds[0]}


@pytest.mark.parametrize(
    ("acceptable", "probability"),
    [([1, 0, 0], 1 / 6), ([1, 1, 0], 3 / 6), ([0, 0, 1], 3 / 6), ([1, 0, 1], 4 / 6), ([1, 1, 1], 1)],
)
def test_the_loss_is_minus_the_log_probability_of_any_acceptable_choice(acceptable, probability):
    logits = torch.tensor([[log(1), log(2), log(3)]]) + 7.0  # the probabilities are 1/6, 2/6 and 3/6

    loss = any_of_loss(logits, torch.tensor([acceptable], dtype=torch.bool))

    assert loss.item() == pytest.approx(-log(probability), abs=1e-6)


def test_the_gradient_raises_only_the_acceptable_choices():
    logits = torch.zeros(1, 3, requires_grad=True)

    any_of_loss(logits, torch.tensor([[True, True, False]])).sum().backward()

    assert logits.grad.tolist()[0] == pytest.approx([1 / 3 - 1 / 2, 1 / 3 - 1 / 2, 1 / 3])


@pytest.mark.parametrize("rollin_prob", [0.0, 0.5])
def test_losses_fall_and_agreement_rises_within_twenty_rounds(make_imitator, rollin_prob):
    imitator = make_imitator(ToyWithExpert(), rollin_prob=rollin_prob)

    rounds = [imitator.run_round() for _ in range(20)]

    early = mean_metrics(rounds[:4])
    late = mean_metrics(rounds[-4:])
    assert all(late[name] < 0.8 * early[name] for name in ("slot_loss", "placement_loss", "value_loss"))
    assert late["slot_agreement"] > max(early["slot_agreement"], 0.95)


def test_imitation_resumes_exactly_between_two_rounds(make_imitator):
    variants = (ToyWithExpert(), ToyWithExpert(steps=2))
    uninterrupted = make_imitator(*variants, rounds=4)
    expected_metrics = [uninterrupted.run_round() for _ in range(4)]

    interrupted = make_imitator(*variants, rounds=4)
    for _ in range(2):
        interrupted.run_round()

    resumed = make_imitator(*variants, rounds=4)
    resumed.network.load_state_dict(interrupted.network.state_dict())
    resumed.optimizer.load_state_dict(interrupted.optimizer.state_dict())
    resumed.rounds_done = interrupted.rounds_done

    assert [resumed.run_round() for _ in range(2)] == expected_metrics[2:]
    torch.testing.assert_close(resumed.network.state_dict(), uninterrupted.network.state_dict(), rtol=0, atol=0)


def test_a_stop_is_acceptable_only_when_it_is_the_experts_next_action(monkeypatch):
    """This expert ends each update of a budget with a stop. Stopping earlier would be another plan."""

    def expert(problem, instance, max_steps, rng):
        policy = PlannedPolicy(lambda problem, state, row: [(0, 2), (1, 2)])
        (episode,) = rollout(problem, [instance], policy, max_steps)
        return episode.actions, episode.rewards

    monkeypatch.setattr("allocenv.problems.budget.spec.SPEC", replace(BUDGET_SPEC, expert=expert))
    n_rows = 3
    n_updates = 2
    problem = make_problem("budget", prompts=32, offered=32, passes=n_updates / 8)
    stop_slot, _ = problem.noop_action
    episodes = ExpertEpisodes(Batch(problem, n_rows), np.random.default_rng(0), 0.0)

    n_stops = 0
    while not episodes.all_ended:
        actions, _ = episodes.next_actions(None)
        acceptable = episodes.acceptable()
        is_stop = actions[:, 0] == stop_slot

        assert acceptable[np.arange(n_rows), actions[:, 0]].all()
        assert (acceptable[:, stop_slot] == is_stop).all()
        assert (acceptable[is_stop].sum(axis=1) == 1).all()

        n_stops += int((is_stop & ~episodes.ended).sum())
        episodes.step(actions)

    assert n_stops == n_rows * n_updates


def test_the_variants_of_a_problem_take_turns(make_imitator, monkeypatch):
    sampled_variants = []

    def record_the_variant(problem, rng):
        sampled_variants.append(problem.steps)
        return Toy.sample_instance(problem, rng)

    monkeypatch.setattr(ToyWithExpert, "sample_instance", record_the_variant)
    imitator = make_imitator(ToyWithExpert(steps=6), ToyWithExpert(steps=4), rows=3)

    for _ in range(2):
        imitator.run_round()

    assert sampled_variants == [6, 6, 4, 6, 4, 4]


@pytest.mark.parametrize("rollin_prob", [0.0, 1.0])
def test_the_roll_in_and_the_experts_plan_are_legal_and_finish_the_episode(make_imitator, monkeypatch, rollin_prob):
    n_rows = 4
    imitator = make_imitator(make_problem("vm", n_pms=4, max_moves=4), rows=n_rows, rollin_prob=rollin_prob)
    has_ended = np.zeros(n_rows, bool)
    step = Batch.step

    def checked_step(batch, actions):
        outcome = step(batch, actions)
        if batch.n == n_rows:  # the expert replays its plans in batches of its own
            assert not outcome.illegal[~has_ended].any()
            has_ended[:] |= outcome.terminated | outcome.truncated
        return outcome

    monkeypatch.setattr(Batch, "step", checked_step)

    for _ in range(2):
        has_ended[:] = False
        imitator.run_round()
        assert has_ended.all()


def test_invalid_settings_are_refused():
    with pytest.raises(ValueError, match=r"rows >= 1 .* got 300, 0 and 0.5"):
        Imitation(rows=0)


def test_slots_that_look_the_same_count_as_one():
    # Slot 0 is illegal, slots 1 to 3 are equal, slot 4 is in another bin, and slot 5 has another feature.
    examples = Examples(*[None] * len(Examples._fields))._replace(
        slots=np.tile(np.float32([[1, 2]] * 5 + [[1, 3]]), (2, 1, 1)),
        bins=np.ones((2, 2, 1), np.float32),
        slot_bin=np.int32([[0, 0, 0, 0, 1, 0]] * 2),
        slot_mask=np.bool_([[0, 1, 1, 1, 1, 1]] * 2),
        acceptable=np.bool_([[0, 0, 0, 1, 0, 0], [0, 0, 0, 0, 0, 1]]),
    )

    distinct = without_duplicates(examples)

    assert distinct.slot_mask.tolist() == [[0, 1, 0, 0, 1, 1]] * 2
    assert distinct.acceptable.tolist() == [[0, 1, 0, 0, 0, 0], [0, 0, 0, 0, 0, 1]]


def test_every_step_is_used_once_in_each_epoch(make_imitator, monkeypatch):
    slots_by_minibatch = []

    def record_the_slots(imitator, examples):
        slots_by_minibatch.append(examples.actions[:, 0].tolist())
        return {}

    monkeypatch.setattr(Imitator, "_learn", record_the_slots)

    make_imitator(ToyWithExpert(steps=2), rows=5, epochs=3, batch_size=4, rollin_prob=0.0).run_round()

    # Five episodes place the items 0 and 1. Each epoch splits these ten steps into minibatches of 4, 3 and 3.
    assert sorted(map(len, slots_by_minibatch)) == [3] * 6 + [4] * 3
    assert np.bincount(np.concatenate(slots_by_minibatch)).tolist() == [15, 15]


def test_a_round_in_which_the_expert_never_acts_changes_nothing(make_imitator, monkeypatch):
    monkeypatch.setattr(ExpertEpisodes, "rolling_in", property(lambda episodes: ~episodes.ended))
    assert make_imitator(ToyWithExpert()).run_round() == {}

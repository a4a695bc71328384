"""An `EpisodeProblem` in a batch behaves as its own methods do on one episode."""

import pickle
import signal
from dataclasses import dataclass, replace
from typing import NamedTuple

import numpy as np
import pytest
from gymnasium.utils.env_checker import check_env

import allocenv
from allocenv import Batch, UserError, check_problem
from allocenv.core.problem.episode import MAX_ILLEGAL_ACTIONS
from allocenv.core.problem.packed_state import StatePacker
from allocenv.core.solving.replay import replay
from allocenv.core.solving.rollout import rollout
from allocenv.heuristics import first_fit, random_legal
from tests.support.machines import Machines, State, nine_jobs


def with_members(**members):
    return type("Mine", (Machines,), members)()


def viewing(**parts):
    """Return the members of a problem in whose view these parts are other functions of the state."""

    def view(self, state):
        return replace(Machines.view(self, state), **{name: part(state) for name, part in parts.items()})

    return {"view": view}


def deciding(also):
    def decide(self, state, job, machine):
        Machines.decide(self, state, job, machine)
        return also(state)

    return {"decide": decide}


def test_rows_of_any_size_follow_the_methods_of_one_episode():
    rng = np.random.default_rng(0)
    instances = [nine_jobs(rng), *(Machines().sample_instance(rng) for _ in range(5))]
    problem = pickle.loads(pickle.dumps(Machines().for_instances(instances)))
    states = [problem.start(instance) for instance in instances]
    batch = Batch(problem, len(instances))
    batch.load(instances)

    while rows := [row for row, state in enumerate(states) if state.waits.any()]:
        actions = random_legal(rng)(batch)
        obs, features = batch.observe(), batch.placement_features(actions[:, 0])
        outcome = batch.step(actions)

        for row in rows:
            state, (job, machine) = states[row], actions[row]
            is_real = obs.bins[row].any(axis=1)  # also an idle machine, whose own features are zero
            assert obs.bins[row, is_real, 0] == pytest.approx(state.load)
            assert features[row, is_real, 0] == pytest.approx(state.times[job])
            assert np.array_equal(np.flatnonzero(obs.slot_mask[row]), np.flatnonzero(state.waits))

            before = state.makespan
            problem.decide(state, job, machine)
            assert outcome.rewards[row] == pytest.approx(before - state.makespan)
            assert outcome.terminated[row] == (not state.waits.any())
            np.testing.assert_equal(vars(problem.episode_state(batch.state, row)), vars(state))


def test_a_nested_state_comes_back_with_its_types():
    class Outer(NamedTuple):
        inner: State
        name: str
        count: int

    state = Outer(State(np.arange(6, dtype=np.int8).reshape(2, 3).T, np.zeros(0), np.ones(3, bool), 0.5), "a\nb", 7)
    packer = StatePacker(state, "Mine")

    assert repr(packer.unpack(packer.pack(state) + bytes(9))) == repr(state)


@dataclass
class Box:
    first: object
    second: object = 0


@pytest.mark.parametrize(
    "value",
    [
        *(True, 7, 0.5, "text", np.True_, np.uint8(200), np.float32(0.1), np.float64(0.5), np.datetime64("2026-01-01")),
        *(np.array(3), np.ones((2, 3), order="F"), np.broadcast_to(1.5, 4), np.zeros((0, 2)), np.str_("")),
    ],
    ids=repr,
)
def test_a_value_comes_back_as_it_was(value):
    packer = StatePacker(Box(0), "Mine")

    returned = packer.unpack(packer.pack(Box(value))).first

    assert (type(returned), repr(returned)) == (type(value), repr(value))
    if isinstance(value, np.ndarray):
        assert (returned.flags.fnc, returned.flags.writeable) == (value.flags.fnc, value.flags.writeable)


def with_attribute(record):
    record.extra = 1
    return record


@pytest.mark.parametrize(
    ("example", "state", "message"),
    [
        (Box(0), Box(array := np.zeros((2, 2)), array), "`first` and `second` share memory"),
        (Box(0), Box(array, array[1]), "`first` and `second` share memory"),
        (Box(Box(0), Box(0)), Box(inner := Box(0), inner), "`first` and `second` share memory"),
        (Box(Box(0)), Box(with_attribute(Box(0))), "`first.extra` is not a field"),
        (Box(Box(0)), Box(type("Other", (Box,), {})(0)), "`first` to be a Box always, got Other"),
        (Box(0), Box(np.ma.masked_array([1], [True])), "`first`.*MaskedArray, whose class would be lost"),
        (Box(0), Box(signal.SIGINT), "`first`.*Signals, whose class would be lost"),
        (Box(0), Box(2**70), "`first`.*int that no array can hold"),
    ],
)
def test_what_would_come_back_changed_is_refused_by_its_field(example, state, message):
    with pytest.raises(UserError, match=message):
        StatePacker(example, "Mine").pack(state)


def test_separate_parts_of_one_array_are_accepted():
    table = np.arange(6).reshape(3, 2)
    packer = StatePacker(Box(0), "Mine")

    assert packer.unpack(packer.pack(Box(table[:, 0], table[:, 1]))).second.tolist() == [1, 3, 5]


def test_the_view_is_computed_once_a_step():
    calls = []
    batch = Batch(with_members(**viewing(context=lambda state: calls.append(state) or {})), 1)
    batch.reset()
    calls.clear()

    batch.step(first_fit(batch))
    batch.graph()
    batch.costs()

    assert len(calls) == 1


def test_a_decision_may_return_a_new_state_and_never_changes_the_instance():
    problem = with_members(**deciding(lambda state: state.times.fill(2) or replace(state, makespan=7)))
    instance = np.ones((2, 2))

    assert rollout(problem, [instance], first_fit)[0].cost == 7
    assert (instance == 1).all()


def test_a_generator_may_build_on_that_of_its_parent():
    class Doubled(Machines):
        def sample_instance(self, rng):
            return np.tile(super().sample_instance(rng), (2, 1))

    assert (Doubled().sizes.slots, Doubled(source=nine_jobs).sizes.slots) == (10, 9)


def test_a_dead_end_is_an_invalid_plan_with_a_lower_return():
    instance = np.array([[0.5, 0.9], [0.8, 5.0]])

    stuck = replay(Machines(deadline=1), instance, [(0, 0)])
    finished = replay(Machines(deadline=1), instance, [(0, 1), (1, 0)])

    assert (stuck.refused, finished.refused) == ("action 1, item 0 to place 0: a dead end, with 1 missing", "")
    assert stuck.rewards.sum() < finished.rewards.sum() == pytest.approx(-0.9)


def test_illegal_actions_change_nothing_and_cut_the_episode_off():
    (episode,) = rollout(Machines(), [np.ones((5, 3))], lambda batch: [(-1, 0)])

    assert (len(episode.actions), episode.cost, episode.valid) == (MAX_ILLEGAL_ACTIONS, 0, False)


def test_a_shaped_reward_gets_the_own_state():
    problem = with_members(shape_reward=lambda self, step: step.next_state.waits.sum())

    assert rollout(problem, [np.ones((3, 2))], first_fit)[0].rewards.tolist() == [2, 1, 0]


def test_it_is_a_gymnasium_environment():
    check_env(allocenv.make(Machines()), skip_render_check=True)


MISTAKES = [
    ({"start": lambda self, times: {"times": times}}, "start: expected it to return a dataclass"),
    ({"start": lambda self, times: State(times, [0], times)}, "`load` to be an array or a number, got list"),
    ({"start": lambda self, t: replace(Machines.start(self, t), load=0 * t[0].astype(int))}, "start: `load` holds int"),
    ({"sample_instance": lambda self, rng: nine_jobs(np.random.default_rng())}, "two instances for the same seed"),
    ({"decide": lambda self, state, job, machine: None}, "decide: .* may never end"),
    ({"view": lambda self, state: None}, "view: expected it to return an allocenv.View"),
    ({"cost": lambda self, state: 0}, "cost: an EpisodeProblem derives this itself"),
    ({"max_steps": 2}, "view: `legal` still allows decisions after 2 steps"),
    (deciding(lambda state: 1.0), "decide: expected it to return nothing or a new State"),
    (deciding(lambda state: setattr(state, "total", 1)), "`total` is not a field"),
    (deciding(lambda state: replace(state, makespan=np.random.default_rng().random())), "decide: two equal calls"),
    (viewing(legal=lambda state: state.waits), r"`legal` to be a boolean array \[items, places\]"),
    (viewing(legal=lambda state: state.times < 0), "a legal decision at the start"),
    (viewing(cost=lambda state: np.inf), "`cost` to be a finite number, got inf"),
    (viewing(missing=lambda state: state.waits), "`missing` to be an integer"),
    (viewing(pairs=lambda state: state.times), "`pairs` to be a dictionary"),
    (viewing(pairs=lambda state: {"load": state.load}), r"pairs\['load'\] to have the shape"),
    (viewing(places=lambda state: {"odd": state.load * np.nan}), r"nan in places\['odd'\]"),
    (viewing(context=lambda state: {str(state.makespan): 0}), "`context` to have the names"),
    (viewing(context=lambda state: state.load.fill(1) or {}), "view: it changes `load`"),
]


@pytest.mark.parametrize(("members", "message"), MISTAKES, ids=[message for _, message in MISTAKES])
def test_a_mistake_is_named(members, message):
    with pytest.raises(UserError, match=f"^Mine.*{message}"):
        check_problem(with_members(**members), episodes=2)


@pytest.mark.parametrize(
    ("members", "message"),
    [
        ({"maximises": "profit"}, "give minus the profit"),
        (viewing(missing=lambda state: 1), "are dead ends"),
        (
            viewing(
                legal=lambda state: state.waits[:, None] & (state.times > 0) & state.waits[0],
                cost=lambda state: state.load.sum(),
                missing=lambda state: 0,
            ),
            "end earlier cost less",
        ),
    ],
)
def test_what_is_doubtful_gets_a_note(members, message):
    (note,) = check_problem(with_members(**members), episodes=2)

    assert message in note


def test_a_feature_may_have_any_unit():
    problem = with_members(**viewing(context=lambda state: {"metres": 5e6 * state.times.sum()}))

    assert check_problem(problem, episodes=2) == []


def test_a_view_may_reuse_its_arrays():
    shared_cell = np.zeros(())

    def total_time(state):
        shared_cell[...] = state.times.sum()
        return {"total": shared_cell}

    batch = Batch(with_members(**viewing(context=total_time)), 8)
    batch.reset()
    batch.step(first_fit(batch))

    totals = [batch.problem.episode_state(batch.state, row).times.sum() for row in range(8)]
    assert batch.observe().context[:, 0] == pytest.approx(totals)


def test_the_features_of_illegal_pairs_are_ignored():
    members = viewing(pairs=lambda state: {"time": np.where(state.waits[:, None], state.times, np.inf)})

    assert check_problem(with_members(**members), episodes=2) == []

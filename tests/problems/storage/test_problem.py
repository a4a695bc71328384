"""Hybrid storage as an environment: modes, rewards, objective, windows and limits."""

from itertools import combinations

import numpy as np
import pytest

from allocenv.core.batch import Batch
from allocenv.core.solving.rollout import rollout
from allocenv.heuristics import random_legal
from allocenv.problems.storage.instances.sets import FixedWindows, Window, replay_of
from allocenv.problems.storage.instances.sources import find_trace
from allocenv.problems.storage.problem import MODES, Storage
from allocenv.problems.storage.simulator.simulation import Simulation
from allocenv.problems.storage.solvers.heat import HeatReplayer
from allocenv.problems.storage.solvers.registry import replay_policy
from allocenv.problems.storage.solvers.step_policies import heat_policy
from tests.support.storage_traces import random_trace, trace_of

FAST = 0
SLOW = 1


def tiny(n_pages=20):
    """Return reads of the pages 0, 2, 4, 0, 2, 0, and then of every page. The fast device holds a tenth of them."""
    return trace_of([0, 2, 4, 0, 2, 0, *range(n_pages)])


@pytest.mark.slow
def test_migration_is_tested_on_the_traces_of_placement_and_twice_as_many_others():
    labels = {mode: [label for label, _ in Storage(mode=mode).instance_set("test")] for mode in MODES}

    assert labels["migration"][:42] == labels["placement"]
    assert len(set(labels["migration"])) == 126


def begin(trace=None, end=6, **params):
    batch = Batch(Storage.on(Window(trace or tiny(), 0, end), **{"reward": "saving", **params}), 1)
    batch.reset()
    return batch


def act(batch, *placements):
    """Carry out legal actions, and return their rewards."""
    rewards = []
    for placement in placements:
        outcome = batch.step(np.array([[0, placement]]))
        assert not outcome.illegal[0]
        rewards.append(float(outcome.rewards[0]))
    return rewards


def test_reads_in_place_save_nothing():
    """Six reads in place take 37 us each on M, and would take 10 us on H."""
    batch = begin()

    assert batch.costs()[0] == pytest.approx(3.7)  # what is to come counts as served by M
    assert act(batch, *[SLOW] * 6) == [0.0] * 6
    assert batch.costs()[0] == pytest.approx(3.7)
    assert batch.outcome.truncated[0]


def test_a_request_waits_for_the_moves_that_it_causes():
    """A page is written to H in 10 us. The third also has to evict another, in 10 + 37 us."""
    batch = begin(end=3)

    assert act(batch, FAST, FAST, FAST) == pytest.approx([-10 / 37, -10 / 37, -57 / 37])


@pytest.mark.parametrize(
    ("params", "cost_us"),
    [({}, 47), ({"accounting": "background"}, 37), ({"accounting": "free"}, 37), ({"wear_price": 2.0}, 55)],
)
def test_the_accounting_and_the_wear_decide_what_a_promotion_costs(params, cost_us):
    batch = begin(end=1, **params)

    assert act(batch, FAST) == pytest.approx([(37 - cost_us) / 37])
    assert batch.costs()[0] == pytest.approx(cost_us / 10)


def test_a_middle_device_can_be_chosen():
    batch = begin(devices="H,M,L_SSD", shares=(0.1, 0.3), end=4)
    act(batch, 1, 2, 2)

    assert batch.placement_mask(np.array([0])).tolist() == [[True, False, True]]  # page 0 is there already
    assert act(batch, 2) == pytest.approx([(150 - 37) / 150])


def test_a_request_larger_than_half_a_device_may_not_go_there():
    batch = begin(trace_of([0, 0], [2, 30], True), end=1)
    outcome = batch.step(np.array([[0, FAST]]))

    assert outcome.illegal[0]
    assert outcome.rewards[0] < -1
    assert batch.state.model.n_served[0] == 0
    assert outcome.truncated[0]


def test_an_ended_episode_ignores_actions():
    batch = begin(end=1)
    act(batch, SLOW)
    before = batch.state_dict()["state"]

    outcome = batch.step(np.array([[0, FAST]]))
    assert (outcome.truncated[0], outcome.illegal[0], outcome.rewards[0]) == (True, False, 0.0)
    for name, array in batch.state_dict()["state"].items():
        np.testing.assert_array_equal(array, before[name])


def test_a_window_begins_as_the_rule_left_the_devices():
    trace = random_trace(400, np.random.default_rng(0))
    batch = Batch(Storage.on(Window(trace, 300, 400, warm=300)), 1)
    batch.reset()
    state = batch.state.model

    simulation = Simulation(trace, batch.problem.system)
    simulation.run(HeatReplayer(trace, batch.problem.system), 300)

    assert state.alloc.used[0, 0, 0] > 0
    np.testing.assert_array_equal(state.alloc.bin_of, simulation.state.alloc.bin_of)
    assert (state.n_served[0], state.latency[0]) == (0, 0)


@pytest.mark.parametrize("devices", ["H,M", "H,M,L_SSD,L"])
def test_the_rule_prefetches_the_same_in_the_environment_and_in_the_simulator(devices):
    window = replay_of(random_trace(1000, np.random.default_rng(0), n_addresses=600))
    problem = Storage.on(window, mode="migration", devices=devices)

    (episode,) = rollout(problem, [window], heat_policy)
    measurement = replay_policy("heat", problem).simulate(problem, window)
    assert episode.metrics["promoted"] > 0
    assert episode.metrics == pytest.approx(measurement.metrics)


@pytest.mark.parametrize("mode", MODES)
def test_doing_nothing_is_slow_only_and_the_first_half_does_not_count(mode):
    first_pages = 100 * np.arange(100)  # no page is used twice, so the rule that places in `migration` moves none
    window = replay_of(trace_of(first_pages, [8] * 50 + [1] * 50, time_us=1000 * np.arange(100)))
    problem = Storage.on(window, mode=mode)
    (episode,) = rollout(problem, [window], lambda batch: np.array([problem.noop_action]))

    assert episode.metrics["mean_latency_us"] == 37
    assert episode.metrics["p99_us"] == pytest.approx(37, rel=0.02)
    assert episode.cost == pytest.approx(3.7)


@pytest.mark.parametrize("devices", ["H,L", "H,M,L_SSD,L"])
@pytest.mark.parametrize("mode", MODES)
def test_invariants_hold_and_features_stay_within_one(mode, devices):
    trace = random_trace(800, np.random.default_rng(0))
    batch = Batch(Storage(mode=mode, source=trace, devices=devices, episode=200), 2)
    batch.reset()

    policy = random_legal(np.random.default_rng(0))
    for _ in range(60):
        assert not batch.step(policy(batch)).illegal.any()
        features = (*batch.observe()[:3], batch.placement_features(np.zeros(2)))
        assert all(np.abs(array).max() <= 1 for array in features)
        batch.problem.check(batch.state, 0)


def test_rows_of_several_traces_do_not_mix():
    small = tiny()
    large = tiny(n_pages=40)
    windows = (Window(small, 0, 6), Window(large, 0, 6), Window(large, 1, 6), Window(small, 2, 6))

    def admit(batch):
        return np.zeros((batch.n, 2), np.int32)

    together = rollout(Storage(source=FixedWindows(windows)), windows, admit)
    alone = [rollout(Storage.on(window), [window], admit)[0] for window in windows]
    assert [episode.metrics for episode in together] == [episode.metrics for episode in alone]


def test_a_window_of_another_trace_is_refused():
    with pytest.raises(ValueError, match=r"Expected a window of hand-made.*for_instances"):
        begin().load([Window(tiny(), 0, 6)])


@pytest.mark.parametrize("episode", [10, 10_000])
def test_training_and_validation_never_touch_the_half_that_the_test_measures(episode):
    problem = Storage(source=random_trace(400, np.random.default_rng(0)), episode=episode, other_slow_devices=("L",))
    training = [problem.sample_instance(np.random.default_rng(seed)) for seed in range(50)]
    validation = problem.validation_instances(16)
    ((_, test),) = problem.instance_set("test")

    assert (test.measure_from, test.end) == (200, 400)
    assert max(window.end for window in training + validation) <= 200
    assert [(window.end, window.system) for window in validation] == [
        (min(10 * episode, 200), 0),
        (min(10 * episode, 200), 1),
    ]
    assert {window.system for window in training} == {0, 1}
    assert not any(problem.overlap(test, window) for window in training)
    assert problem.overlap(test, Window(test.trace, 150, 250))


@pytest.mark.slow
def test_the_default_training_mixes_workloads_and_reaches_the_measured_half():
    problem = Storage()
    windows = [problem.sample_instance(np.random.default_rng(seed)) for seed in range(50)]
    write_fractions = [window.trace.requests.is_write.mean() for window in windows]

    assert min(write_fractions) < 0.1
    assert max(write_fractions) > 0.8
    assert all(window.begin < len(window.trace) // 2 for window in windows)

    in_measured_half = [window.end > len(window.trace) // 2 for window in windows]
    assert np.average(in_measured_half, weights=[len(window) for window in windows]) > 0.5


@pytest.mark.parametrize("has_source", [False, True])
@pytest.mark.parametrize("mode", MODES)
def test_most_episodes_end_within_a_default_training_and_at_different_times(mode, has_source):
    steps_per_environment = 3072
    problem = Storage(mode=mode, source=trace_of(np.arange(20_000)) if has_source else None)
    rng = np.random.default_rng(0)

    lengths = np.array([len(problem.sample_instance(rng)) for _ in range(128)])
    ends_per_period, _ = np.histogram(lengths, bins=8, range=(problem.min_episode, steps_per_environment))

    assert problem.min_episode <= lengths.min() < lengths.max() <= problem.episode
    assert ends_per_period.sum() > len(lengths) / 2
    assert ends_per_period.min() > 0


@pytest.mark.parametrize("min_episode", [150, 1000])
def test_windows_have_one_length_unless_min_episode_is_below_it(min_episode):
    problem = Storage(source=trace_of(np.arange(400)), episode=150, min_episode=min_episode)
    rng = np.random.default_rng(0)

    assert {len(problem.sample_instance(rng)) for _ in range(10)} == {150}


@pytest.mark.data
def test_the_parts_of_real_traces_are_disjoint_and_only_those_for_tuning_lie_in_first_halves():
    problem = Storage()
    test, validation = ([window for _, window in problem.instance_set(name)] for name in ("real", "real_validation"))

    for first, second in combinations(test + validation, 2):
        if first.recording == second.recording:
            assert abs(first.offset - second.offset) >= len(first)

    for window in test + validation:
        recording = find_trace(window.recording)
        first_half = Window(recording, 0, len(recording) // 2)
        assert problem.overlap(window, first_half) == (window in validation)
        assert problem.overlap(window, replay_of(recording)) == (window in test)


@pytest.mark.parametrize(
    ("params", "message"),
    [
        ({"mode": "admission"}, "mode among placement, migration"),
        ({"mode": "migration", "loop": "closed"}, "idle time is unknown"),
        ({"episode": 0}, "episode from 1"),
        ({"min_episode": 0}, "min_episode from 1"),
        ({"assumed_interval_ms": 0.0}, "assumed_interval_ms above 0"),
        ({"devices": "H"}, "2 to 8 devices"),
        ({"shares": "much"}, "shares: expected shares above 0"),
        ({"wear_price": -1.0}, "wear_price from 0 to"),
        ({"wear_price": 1e308}, "wear_price from 0 to"),
        ({"reward": "speed"}, "reward among"),
        ({"accounting": "none"}, "accounting among"),
    ],
)
def test_bad_parameters_are_named(params, message):
    with pytest.raises(ValueError, match=message):
        Storage(**params)


def test_an_open_loop_needs_a_clock():
    with pytest.raises(ValueError, match="no clock, so its idle time is unknown"):
        begin(mode="migration")

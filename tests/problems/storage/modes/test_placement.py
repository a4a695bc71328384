"""Mode `placement`: the kernels against the reference, the rule through the agent's actions, and the rewards."""

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.core.batch import Batch
from allocenv.core.solving.rollout import rollout
from allocenv.heuristics import random_legal
from allocenv.problems.storage.instances.sets import Window, replay_of
from allocenv.problems.storage.instances.sources import find_trace
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.reward.placement_gain import placement_gain_us
from allocenv.problems.storage.reward.reward import PAYOUT_REQUESTS
from allocenv.problems.storage.simulator.costs import eviction_us
from allocenv.problems.storage.simulator.heat_settings import heat_settings_of
from allocenv.problems.storage.solvers.registry import replay_policy
from allocenv.problems.storage.solvers.step_policies import heat_policy
from tests.reference.storage_heat_reference import SlowHeat
from tests.reference.storage_placement_reference import SlowGains, SlowPlacement
from tests.support.storage_traces import assert_same_devices, random_trace, slow_twin, trace_of

SIMULATIONS = (
    {"accounting": "charged"},
    {"accounting": "background"},
    {"accounting": "free", "wear_price": 2.0},
    {"accounting": "free_evictions"},
    {"accounting": "background", "loop": "open", "wear_price": 2.0},
)
FAST = np.array([[0, 0]])
SLOW = np.array([[0, 1]])  # with two devices


def start(window, **params):
    batch = Batch(Storage.on(window, **params), 1)
    batch.reset()
    return batch


def assert_same_observation(obs, twin):
    faster_devices = twin.legal_devices()[:-1]
    assert np.flatnonzero(obs.legal[0, 0]).tolist() == twin.legal_devices()
    assert obs.context[0] == pytest.approx([twin.wait_feature(twin.slowest)], abs=1e-5)

    for device in faster_devices:
        assert obs.placements[0, 0, device] == pytest.approx(
            2 * np.array(twin.placement_features(device)) - 1, abs=1e-5
        )
    if faster_devices:
        slot = [*twin.request_features(), *twin.placement_features(faster_devices[0])[:-1]]
        assert obs.slots[0, 0] == pytest.approx(2 * np.array(slot) - 1, abs=1e-5)


@settings(max_examples=30, deadline=None)
@given(
    devices=st.sampled_from(("H,M", "H,L_SSD", "H,M,L_SSD", "H,M,M,L_SSD")),
    simulation=st.sampled_from(SIMULATIONS),
    seed=st.integers(0, 2**32),
)
def test_episodes_match_the_reference(devices, simulation, seed):
    rng = np.random.default_rng(seed)
    trace = random_trace(60, rng, n_addresses=80)
    batch = start(
        Window(trace, 0, len(trace)), devices=devices, shares=(0.15, 0.25, 0.3)[: devices.count(",")], **simulation
    )
    _, system, compiled_system, params, _ = batch.problem.setup_of(batch.state, 0)

    twin = SlowPlacement(slow_twin(trace, system), heat_settings_of(system), compiled_system.wear_us)
    gains = SlowGains(SlowHeat(slow_twin(trace, system), heat_settings_of(system), compiled_system.wear_us))
    paid_us = 0.0

    while not twin.is_over:
        assert_same_observation(batch.state.obs, twin)
        request = twin.storage.next_request
        device = int(rng.choice(twin.legal_devices()))
        gain_us = gains.gain_us(twin, device)

        twin.step(device)
        unpaid_us = twin.time_saved_us - compiled_system.wear_us * twin.storage.devices[0].written - paid_us - gain_us
        share = (twin.storage.next_request - request) / (len(trace) - request)  # fewer than PAYOUT_REQUESTS remain
        reward_us = gain_us + share * unpaid_us
        paid_us += reward_us

        outcome = batch.step(np.array([[0, device]]))
        assert outcome.rewards[0] == pytest.approx(reward_us / params.slow_read_us, abs=1e-3)
        assert outcome.truncated[0] == twin.is_over
        assert_same_devices(batch.state.model, twin.storage)


@pytest.mark.parametrize("devices", ["H,M", "H,L", "H,M,L_SSD", "H,M,L_SSD,L"])
@pytest.mark.parametrize("simulation", SIMULATIONS)
def test_the_rule_does_exactly_as_well_through_the_actions_of_an_agent(devices, simulation):
    window = replay_of(random_trace(1000, np.random.default_rng(0), n_addresses=600))
    problem = Storage.on(window, devices=devices, **simulation)
    rule = "no_prefetch" if problem.loop == "open" else "heat"

    (episode,) = rollout(problem, [window], heat_policy)

    assert episode.valid
    assert len(np.unique(episode.actions[:, 1])) > 1
    assert episode.metrics == pytest.approx(replay_policy(rule, problem).simulate(problem, window).metrics, rel=1e-12)


@pytest.mark.parametrize("devices", ["H,L_SSD", "H,L"])
def test_a_full_device_can_always_be_chosen_if_each_request_waits_for_its_moves(devices):
    """The times of these devices have no exact sums, and a rounding error must not count as a queue."""
    n_requests = 500
    trace = trace_of(10 * np.arange(n_requests), n_pages=3, is_write=True)
    batch = start(Window(trace, 0, n_requests), devices=devices)

    for request in range(n_requests):
        assert batch.state.model.next_request[0] == request  # a request without a choice would be skipped
        batch.step(FAST)


def test_a_write_to_the_slow_device_frees_room_without_a_move():
    trace = trace_of([0, 0, *range(1, 20)], is_write=True)
    batch = start(Window(trace, 0, 3), reward="saving")

    assert batch.step(FAST).rewards[0] == pytest.approx((37 - 10) / 37)
    assert batch.step(SLOW).rewards[0] == 0
    assert batch.state.model.alloc.used[0, 0, 0] == 0


# The rewards


@pytest.mark.parametrize("reward", ["gain", "saving"])
@pytest.mark.parametrize("devices", ["H,L", "H,M,L_SSD,L"])
@pytest.mark.parametrize("simulation", SIMULATIONS)
def test_the_return_of_any_policy_is_the_time_saved(reward, devices, simulation):
    window = Window(random_trace(1000, np.random.default_rng(1), n_addresses=600), 100, 450, warm=80)
    problem = Storage.on(window, reward=reward, devices=devices, **simulation)
    params = problem.setup(0).params

    for policy in (heat_policy, random_legal(np.random.default_rng(0))):
        (episode,) = rollout(problem, [window], policy)
        saved_us = params.slow_only_us[100:450].sum() - len(window) * episode.metrics["cost_us"]
        assert episode.rewards.sum(dtype=float) == pytest.approx(saved_us / params.slow_read_us, rel=1e-5)


def test_the_return_of_a_replay_is_the_time_saved_on_its_measured_half():
    window = replay_of(random_trace(600, np.random.default_rng(1)))
    problem = Storage.on(window, wear_price=2.0)
    params = problem.setup(0).params

    (episode,) = rollout(problem, [window], heat_policy)

    saved_us = params.slow_only_us[300:].sum() - 300 * episode.metrics["cost_us"]
    assert episode.rewards.sum(dtype=float) == pytest.approx(saved_us / params.slow_read_us, rel=1e-5)


def test_an_episode_that_ends_with_an_illegal_action_still_pays_its_balance():
    trace = trace_of([0, 1, *[0] * 6, *range(2, 40)])
    batch = start(Window(trace, 0, 2))

    first_reward = batch.step(FAST).rewards[0]
    last_outcome = batch.step(np.array([[0, 7]]))

    assert first_reward > 0  # page 0 will be read again, though not in this window
    assert last_outcome.truncated[0]
    assert first_reward + last_outcome.rewards[0] == pytest.approx(-10 / 37 - 2)  # the promotion, and the penalty


def test_a_promotion_gains_the_next_read_and_mostly_just_the_promotion_that_could_follow_it():
    """Nothing is evicted, so room is free. A read saves 37 - 10 us, and a promotion takes 10 us."""
    trace = trace_of([*[0] * 8, *range(2, 6000, 2)])
    batch = start(Window(trace, 0, 1000), shares=1.0)

    worth_us = -(10 + 37)  # after its last read, the page only has to be evicted
    for _ in range(7):
        worth_us = 27 + worth_us - 0.7 * max(worth_us - 10, 0)

    gain_us = worth_us - 10
    saved_us = 7 * 27 - 10
    reward_us = gain_us + 8 / PAYOUT_REQUESTS * (saved_us - gain_us)
    assert batch.step(FAST).rewards[0] == pytest.approx(reward_us / 37, rel=1e-3)


def test_a_useless_page_on_an_empty_device_costs_only_its_promotion():
    batch = start(Window(trace_of(range(0, 2000, 2)), 0, 400))

    assert batch.step(FAST).rewards[0] == pytest.approx(-10 / 37)


def test_the_rewards_see_far_beyond_every_window_of_the_synthetic_traces():
    problem = Storage()
    rng = np.random.default_rng(0)
    windows = [problem.sample_instance(rng) for _ in range(200)]

    assert min(window.horizon - window.end for window in windows) >= 1000


@pytest.mark.parametrize("is_write", [False, True])
@pytest.mark.parametrize("run_length", [1, 4])
def test_sequential_requests_share_the_seek_that_they_save_on_a_disk(run_length, is_write):
    """A run is used twice, each time after the same seek. A write gains its own time, and a read that of the next."""
    run = range(500, 500 + run_length)
    trace = trace_of([0, *run, 0, *run, *range(1000, 7000, 2)], is_write=is_write)
    batch = start(Window(trace, 1, 1000), devices="H,L", shares=1.0)
    _, _, system, params, tables = batch.problem.setup_of(batch.state, 0)

    gain_us = placement_gain_us(trace.requests, system, tables.values, batch.state.model, 0, 0)

    saving_us = params.slow_only_us[1 : 1 + run_length].mean() - 10
    promotion_and_eviction_us = 10 + eviction_us(system, 0, 1, run_length) / run_length
    assert gain_us == pytest.approx(saving_us if is_write else saving_us - promotion_and_eviction_us, abs=0.1)


@pytest.mark.parametrize("devices", ["H,L_SSD", "H,M,L_SSD"])
def test_following_the_gains_beats_the_rule_and_random_play_does_not(devices):
    window = replay_of(find_trace("workstation"))
    problem = Storage.on(window, devices=devices)

    def cost(name):
        return replay_policy(name, problem).simulate(problem, window).metrics["objective"]

    assert cost("oracle_placement") < 0.97 * cost("heat")
    assert cost("heat") < 0.9 * min(cost("random"), cost("slow_only"))


def test_with_free_evictions_a_read_counts_only_if_the_page_can_stay_until_then():
    """Written pages pass through the fast device in a turnover. One page is read again at once, and one after eight."""
    pages = [0, 2, 2, *range(4, 1604, 2), 0, *range(1604, 4000, 2)]
    trace = trace_of(pages, is_write=[page > 2 for page in pages])
    batch = start(Window(trace, 0, 400), shares=0.05, accounting="free_evictions")
    *_, tables = batch.problem.setup_of(batch.state, 0)

    late_us, soon_us = tables.values.saving_us[:2, 0]

    assert soon_us == pytest.approx(37 - 10, rel=0.02)
    assert late_us < 0.1 * soon_us

"""Mode `migration` and the rule `heat`: the kernels against the reference, and prefetching that cannot see ahead."""

from dataclasses import replace

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.checker.leakage import READS_THE_FUTURE, leakage_warnings
from allocenv.core.batch import Batch
from allocenv.core.solving.rollout import PolicySolver, rollout
from allocenv.heuristics import random_legal
from allocenv.problems.storage.instances.sets import Window, replay_of, with_other_future
from allocenv.problems.storage.instances.sources import find_trace
from allocenv.problems.storage.observation.migration import STOP_SLOT, TRACK_RECORD
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.reward.prefetch_gain import ROOM_WEIGHT
from allocenv.problems.storage.simulator.heat_settings import PREFETCH_SETTINGS, heat_settings_of
from allocenv.problems.storage.simulator.prefetch import with_room_to_prefetch
from allocenv.problems.storage.simulator.simulation import Simulation
from allocenv.problems.storage.solvers.choosers import BY_READAHEAD
from allocenv.problems.storage.solvers.heat import HeatReplayer
from allocenv.problems.storage.solvers.registry import POLICIES, replay_policy
from allocenv.problems.storage.solvers.replay import ReplayPolicy
from allocenv.problems.storage.solvers.step_policies import heat_policy
from tests.reference.storage_heat_reference import SlowHeat
from tests.reference.storage_prefetch_reference import SlowMigration
from tests.support.storage_traces import assert_same_devices, random_trace, slow_twin, trace_of

any_devices = st.sampled_from(("H,M", "H,L_SSD", "H,M,L_SSD", "H,M,M,L_SSD"))
any_seed = st.integers(0, 2**32)

HALF_A_BYTE_STEP = 0.501 / 255
FIRST_EXTENT_TO_H = np.array([[0, 0]])
FAR_READS = list(range(1000, 101_000, 100))  # they give the fast device its room, and offer nothing of use


def trace_with_repeats(n_requests, rng):
    """Return a random trace whose second half mostly repeats the first, so that reads have successors."""
    requests = random_trace(n_requests, rng).requests
    order = np.where(rng.random(n_requests) < 0.7, np.arange(n_requests) % (n_requests // 4), np.arange(n_requests))
    addresses = requests.address[requests.first_page]
    return trace_of(addresses[order], requests.n_pages[order], requests.is_write[order], requests.time // 1000)


def trace_with_scans(n_requests, rng):
    """Return a trace in which most requests continue the one before, and most gaps leave time to prefetch."""
    n_pages = rng.integers(1, 6, n_requests)
    jumps = 500 * (rng.random(n_requests) < 0.15)
    addresses = np.cumsum(n_pages + jumps) - n_pages
    time_us = np.cumsum(rng.choice([50, 3000, 20_000], n_requests))
    return trace_of(addresses, n_pages, rng.random(n_requests) < 0.05, time_us)


def start(trace, end=None, **params):
    batch = Batch(Storage.on(Window(trace, 0, end or len(trace)), mode="migration", **params), 1)
    batch.reset()
    return batch


def assert_same_observation(obs, twin, slot, device):
    """Compare the context, and the features of one legal action."""
    slow_read_us = twin.storage.devices[-1].device.read_us
    times_us = np.array(twin.placement_times_us(slot, device, ROOM_WEIGHT))
    slot_features = np.array([*twin.read_features(), *twin.extent_features(slot, ROOM_WEIGHT)])

    assert obs.context[0] == pytest.approx(twin.context_features(), abs=1e-5)
    assert obs.slots[0, slot, :TRACK_RECORD] == pytest.approx(2 * slot_features - 1, abs=1e-5)
    assert (obs.slots[0, slot, TRACK_RECORD:] + 1) / 2 == pytest.approx(
        twin.track_record(twin.read, slot), abs=HALF_A_BYTE_STEP
    )
    assert obs.placements[0, slot, device] == pytest.approx(times_us / (times_us + slow_read_us), abs=1e-5)
    assert obs.slot_bin[0, slot] == twin.source(slot)


@settings(max_examples=25, deadline=None)
@given(devices=any_devices, seed=any_seed)
def test_episodes_match_the_reference(devices, seed):
    rng = np.random.default_rng(seed)
    batch = start(trace_with_repeats(48, rng), devices=devices, shares=(0.3,) * devices.count(","))
    trace, system, compiled_system, params, tables = batch.problem.setup(0)
    stop = batch.problem.noop_action

    twin = SlowMigration(slow_twin(trace, system), tables.settings, compiled_system.wear_us)
    twin.serve_until_choice()

    while not twin.is_over:
        legal = twin.legal_prefetches()
        assert list(map(tuple, np.argwhere(batch.state.obs.legal[0]))) == [*legal, stop]

        expected_gains = {stop: 0.0} | {action: twin.expected_gain_us(*action, PREFETCH_SETTINGS) for action in legal}
        assert expected_gains[tuple(heat_policy(batch)[0])] == pytest.approx(max(expected_gains.values()))

        action = stop if rng.random() < 0.4 else legal[rng.integers(len(legal))]
        gain_us = 0.0
        if action != stop:
            assert_same_observation(batch.state.obs, twin, *action)
            gain_us = twin.gain_us(*action, ROOM_WEIGHT)

        assert batch.step(np.array([action])).rewards[0] == pytest.approx(gain_us / params.slow_read_us, abs=1e-4)
        twin.step(*action)
        assert_same_devices(batch.state.model, twin.storage)

    assert batch.step(np.array([stop])).truncated[0]


@settings(max_examples=15, deadline=None)
@given(devices=any_devices, seed=any_seed)
def test_heat_as_a_placement_rule_matches_the_reference(devices, seed):
    trace = trace_with_repeats(100, np.random.default_rng(seed))
    system = Storage(devices=devices, shares=(0.2,) * devices.count(",")).system
    simulation = Simulation(trace, system)
    twin = SlowHeat(slow_twin(trace, system), heat_settings_of(system), wear_us=0.0)

    simulation.run(HeatReplayer(trace, system))

    assert simulation.latency == pytest.approx([twin.serve(twin.choose_target()) for _ in range(len(trace))])
    assert_same_devices(simulation.state, twin.storage)


@settings(max_examples=15, deadline=None)
@given(devices=any_devices, seed=any_seed)
def test_readahead_matches_the_reference(devices, seed):
    rng = np.random.default_rng(seed)
    trace = with_room_to_prefetch(trace_with_scans(120, rng))
    system = Storage(mode="migration", devices=devices, shares=(0.4,) * devices.count(",")).system
    simulation = Simulation(trace, system)
    twin = SlowMigration(slow_twin(trace, system), heat_settings_of(system), simulation.compiled_system.wear_us)

    simulation.run(HeatReplayer(trace, system, BY_READAHEAD))
    twin.serve_until_choice()
    while not twin.is_over:
        twin.step(*(twin.readahead_action() or (STOP_SLOT, twin.slowest)))

    assert_same_devices(simulation.state, twin.storage)


# The reward


def test_a_prefetch_earns_the_saving_of_its_read_less_the_wear():
    """The page after the first read saves 37 - 10 us when it is read next, and wears H by 8 us, of which 0.7 count."""
    trace = trace_of([10, 11, *FAR_READS], time_us=5000 * np.arange(1002))
    distance = 1 / 1002  # in turnovers
    weight = np.exp(-distance / 0.3) + 0.1 * np.exp(-distance / 8)

    batch = start(trace, shares=1.0)
    assert batch.step(FIRST_EXTENT_TO_H).rewards[0] == pytest.approx((weight * 27 - 0.7 * 8) / 37)
    assert batch.step(np.array([[1, 0]])).rewards[0] == pytest.approx(-4 * 0.7 * 8 / 37)  # no request uses these four


@pytest.mark.parametrize(("gap_us", "ratio"), [(5000, 0.1), (300, 1.0)])
def test_a_prefetch_earns_less_if_a_later_read_will_offer_it_in_time(gap_us, ratio):
    scan = trace_of(4 * np.arange(4000), np.full(4000, 4), time_us=gap_us * np.arange(4000))

    next_extent, fourth_extent = (start(scan).step(np.array([[slot, 0]])).rewards[0] for slot in (0, 3))

    assert fourth_extent / next_extent == pytest.approx(ratio, rel=0.1)


def test_a_prefetch_pays_for_the_delay_that_it_causes():
    """It keeps M busy from 37 to 74 us. The requests that arrive at 40 and 50 us each wait 34 us longer."""
    trace = trace_of([10, *FAR_READS], time_us=[0, 40, 50, *(5000 * np.arange(1, 999))])

    def final_latency_us(first_action):
        batch = start(trace, end=3)
        reward = batch.step(first_action).rewards[0]
        return reward, batch.state.model.latency[0]

    reward, latency_us = final_latency_us(FIRST_EXTENT_TO_H)
    _, latency_without_us = final_latency_us(np.array([[STOP_SLOT, 1]]))

    assert latency_us - latency_without_us == pytest.approx(2 * 34)
    assert reward == pytest.approx((-0.7 * 8 - 2 * 34) / 37)


def test_rewards_in_the_first_half_never_depend_on_the_second():
    def first_reward(second_half):
        trace = trace_of([10, *FAR_READS[:499], *second_half], time_us=5000 * np.arange(1000))
        return start(trace, end=500).step(FIRST_EXTENT_TO_H).rewards[0]

    assert first_reward([11, *FAR_READS[501:]]) == first_reward(FAR_READS[500:])


# The training traces


def test_with_paging_the_neighbours_of_more_reads_follow_a_little_later():
    def share_continued_late(name, seed):
        requests = find_trace(name, seed).requests
        begins = requests.address[requests.first_page]
        ends = begins + requests.n_pages
        is_continued = np.array([np.isin(ends - np.roll(begins, -lag), (0, 1)) for lag in range(1, 20)])
        return np.mean(is_continued[3:].any(axis=0) & ~is_continued[:3].any(axis=0))

    tidy, paging = (sum(share_continued_late(name, seed) for seed in range(3)) for name in ("workstation", "paging"))

    assert paging > 1.5 * tidy


# The future


@pytest.mark.parametrize("mode", ["placement", "migration"])
def test_observations_do_not_change_with_the_future(mode):
    window = replay_of(find_trace("workstation").head(600))
    batches = []
    for variant in (window, with_other_future(window, np.random.default_rng(0))):
        batches.append(Batch(Storage.on(variant, mode=mode), 1))
        batches[-1].reset()

    first, second = batches
    policy = random_legal(np.random.default_rng(0))
    assert first.problem.setup(0).trace.n_pages != second.problem.setup(0).trace.n_pages

    last_request = window.future_from - (mode == "placement")  # a placement agent sees the next request
    while first.state.model.next_request[0] <= last_request:
        np.testing.assert_equal(first.state.obs, second.state.obs)
        actions = policy(first)
        first.step(actions)
        second.step(actions)


def test_the_leakage_check_finds_prefetching_that_knows_which_pages_are_used():
    window = replay_of(find_trace("workstation").head(1000))
    problem = Storage.on(window, mode="migration")

    def as_solver(policy):
        return PolicySolver(lambda problem, rng: policy)

    methods = {name: as_solver(replay_policy(name, problem)) for name in ("heat", "random")}
    methods["in disguise"] = as_solver(replay_policy("oracle_prefetch", problem))

    assert leakage_warnings(problem, [window], methods) == {"in disguise": READS_THE_FUTURE}


def test_the_rule_refuses_a_trace_without_room_to_prefetch():
    trace = random_trace(100, np.random.default_rng(0))

    with pytest.raises(ValueError, match="sees the future"):
        ReplayPolicy(POLICIES["heat"].make).simulate(Storage(mode="migration"), replay_of(trace))


def test_room_to_prefetch_leaves_the_capacities_as_they_are():
    trace = trace_of(FAR_READS, time_us=np.arange(1000))
    padded = with_room_to_prefetch(trace)

    assert padded.n_pages == 1000 * (4 + 1 + 20)
    assert Storage(mode="migration").system.compile(padded).capacity[0] == 100


# The baselines


@pytest.mark.parametrize("devices", ["H,L_SSD", "H,M,L_SSD"])
def test_the_oracle_beats_the_rule_and_the_rule_beats_the_naive_methods(devices):
    window = replay_of(find_trace("workstation"))
    problem = Storage.on(window, mode="migration", devices=devices)

    def cost(name):
        return replay_policy(name, problem).simulate(problem, window).metrics["objective"]

    assert cost("oracle_prefetch") < 0.95 * cost("heat")
    assert cost("heat") < 0.9 * min(cost("no_prefetch"), cost("slow_only"))


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["placement", "migration"])
def test_compiled_random_play_moves_as_much_as_the_general_one(mode):
    window = replay_of(find_trace("workstation").head(2000))
    problem = Storage.on(window, mode=mode, devices="H,M,L_SSD", shares=(0.3, 0.3), accounting="free", loop="open")

    (general,) = rollout(problem, [window], random_legal(np.random.default_rng(0)))
    (compiled,) = rollout(problem, [window], replay_policy("random", problem))

    for metric in ("promoted", "written_kib"):
        assert compiled.metrics[metric] == pytest.approx(general.metrics[metric], rel=0.15)


def test_the_reserve_grows_with_the_bursts():
    def free_fraction(gap_us):
        time_us = np.append(gap_us * np.arange(2000), 10**9)  # the last write follows a long pause
        trace = with_room_to_prefetch(trace_of(2 * np.arange(2001), is_write=True, time_us=time_us))
        system = Storage(mode="migration", devices="H,L_SSD").system
        simulation = Simulation(trace, system)
        simulation.run(HeatReplayer(trace, system))
        return 1 - simulation.state.alloc.used[0, 0, 0] / simulation.compiled_system.capacity[0]

    assert free_fraction(gap_us=5000) < 0.1
    assert free_fraction(gap_us=20) > 0.8


def test_in_migration_a_scan_leaves_room_for_the_next_burst_of_writes():
    """Four rounds of a slow scan and a burst. No page is used twice."""
    gaps_us = np.tile([10**6, *[5000] * 1499, 10**6, *[50] * 124], 4)
    is_write = np.tile(np.arange(1625) >= 1500, 4)
    window = replay_of(trace_of(16 * np.arange(6500), np.full(6500, 16), is_write, np.cumsum(gaps_us)))

    def cost(name, **params):
        problem = Storage(mode="migration", devices="H,L_SSD", **params)
        return replay_policy(name, problem).simulate(problem, window).metrics["objective"]

    assert cost("heat") < 1.1 * cost("no_prefetch")
    assert cost("heat", burst_reserve=Storage(mode="placement").burst_reserve) > 1.5 * cost("heat")


def test_an_assumed_clock_shows_in_the_name_and_leaves_a_real_one_alone():
    untimed = trace_of(np.arange(200))
    timed = replace(untimed, timed=True)

    (assumed,) = Storage(source=untimed, assumed_interval_ms=5.0).windows.traces
    assert assumed.name == "hand-made (assumed clock)"
    assert assumed.requests.time[:2].tolist() == [0, 5_000_000]
    assert Storage(source=timed, assumed_interval_ms=5.0).windows.traces == (timed,)


@pytest.mark.data
@pytest.mark.parametrize("devices", ["H,M", "H,L_SSD"])
@pytest.mark.parametrize("name", ["cloudphysics", "financial1", "hplajw"])
def test_the_rule_is_ahead_of_cde_on_real_traces(name, devices):
    window = replay_of(find_trace(name))
    problem = Storage(mode="migration", devices=devices)
    rule, cde = (replay_policy(policy, problem).simulate(problem, window) for policy in ("heat", "cde"))

    assert rule.metrics["cost_us"] < 0.9 * cde.metrics["cost_us"]

"""Policies of Sibyl's comparison: HPS, which swaps pages once an epoch, and cold-data eviction."""

import numpy as np
import pytest

from allocenv.core.resource_state import check
from allocenv.problems.storage.devices import Device
from allocenv.problems.storage.simulation import Simulation
from allocenv.problems.storage.solvers.cde import CDE
from allocenv.problems.storage.solvers.hps import HPS, choose_swaps
from allocenv.problems.storage.system import System
from allocenv.problems.storage.trace import PAGE_BYTES, Trace

FAST, SLOW = Device("fast", 10, 20, 1, 2), Device("slow", 100, 300, 5, 7)


def trace_of(requests):
    """Requests (first page, pages, whether it writes)."""
    first, pages, write = (np.array(column) for column in zip(*requests, strict=True))
    return Trace.from_bytes("hand-made", None, first * PAGE_BYTES, pages * PAGE_BYTES, write.astype(bool))


def replayed(requests, share, policy):
    run = Simulation(trace_of(requests), System((FAST, SLOW), (share,)))
    run.run(policy)
    check(run.state.alloc, 0)
    return run


def test_the_best_pages_take_free_room_then_the_places_of_worse_ones():
    # of 3 places one is free; pages 3 and 4 come for 0 and nobody, 1 (score 4) beats 2 (score 3)
    score = np.array([1.0, 4, 3, 5, 9, 0])
    on_fastest = np.array([1, 1, 0, 0, 0, 0], np.bool_)
    up, down = choose_swaps(score, on_fastest, 3)
    assert up.tolist() == [4, 3]
    assert down.tolist() == [-1, 0]


def test_pages_that_score_nothing_stay_below_though_there_is_room():
    up, _ = choose_swaps(np.array([0.0, -1]), np.zeros(2, np.bool_), 2)
    assert len(up) == 0


def test_pages_move_at_the_end_of_an_epoch_and_are_paid_for():
    # epochs of 3: 0 0 1 served below; then 0 comes up into the one place: its move is read below and written above,
    # 100 + 20, paid between requests; 0 is read above, 1 below
    run = replayed([(p, 1, 0) for p in (0, 0, 1, 0, 1, 0)], 0.5, HPS(3, 0))
    assert run.latency.tolist() == [100, 100, 100, 10, 100, 10]
    assert run.state.latency[0] == 420 + 120


def test_chunks_do_not_change_what_an_epoch_policy_does():
    requests = [(int(p), 1, 0) for p in np.random.default_rng(0).zipf(1.5, 300) % 30]
    whole = replayed(requests, 0.2, HPS(20, 0))
    run, policy = Simulation(trace_of(requests), System((FAST, SLOW), (0.2,))), HPS(20, 0)
    for n in (7, 33, 60, 200):
        run.run(policy, n)
    assert (run.latency == whole.latency).all()


def test_counts_are_halved_after_each_epoch():
    # epochs of 4 with one place: page 0 (4 accesses) comes up; after 2 of its own and 2 of page 1 it has 2 + 2, page 1
    # only 2, and after 4 more of page 1 they have 2 and 5
    policy, requests = HPS(4, 0), [(0, 1, 0)] * 6 + [(1, 1, 0)] * 6 + [(0, 1, 0), (1, 1, 0)]
    run = Simulation(trace_of(requests), System((FAST, SLOW), (0.5,)))
    held = []
    while run.next_request < len(requests):
        run.run(policy, 1)
        held.append([page for page in (0, 1) if run.state.alloc.bin_of[0, page] == 0])
    assert held == [[]] * 4 + [[0]] * 8 + [[1]] * 2


def test_cold_eviction_sends_up_what_is_random_or_hot_and_down_what_is_not():
    # 4-KiB writes are random; of two 8-KiB writes in sequence the second is cold until it is written often
    policy = CDE(random_kib=4, hot_writes=2)
    requests = [(0, 1, 1), (1, 2, 1), (3, 2, 1), (1, 2, 1), (3, 2, 1), (8, 2, 0)]
    run = Simulation(trace_of(requests), System((FAST, SLOW), (1.0,)))
    homes = []
    while run.next_request < len(requests):
        run.run(policy, 1)
        homes.append(int(run.state.alloc.bin_of[0, run.trace.requests.first_page[run.next_request - 1]]))
    # random by size; sequential; sequential; not after the last; sequential, but hot; a read, served in place
    assert homes == [0, 1, 1, 0, 0, 1]


def test_an_epoch_has_a_length():
    with pytest.raises(ValueError, match="length >= 1"):
        HPS(0)

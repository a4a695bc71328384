"""Who leaves: runs beside their slow twin, what a place costs, and who pays for it."""

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from allocenv.jit.random import make_rng
from allocenv.problems.storage.admission import MAX_RUN_PAGES
from allocenv.problems.storage.model import serve
from allocenv.problems.storage.solvers.foresight.history import empty_history
from allocenv.problems.storage.solvers.foresight.predictor import new_predictor
from allocenv.problems.storage.solvers.foresight.prices import initial_prices, slot_move_us, update_price
from allocenv.problems.storage.solvers.foresight.value_rule import (
    Decision,
    admits_by_value,
    begin_decision,
    cheapest_run,
    probe_price,
)
from allocenv.problems.storage.state import empty_state, reset_state
from allocenv.problems.storage.system import System
from allocenv.problems.storage.trace import Trace

ONE, FURTHER = 10.0 + 37.0, 1.7 + 8.0  # microseconds: a page from H to M, and each neighbour that goes with it


def holding(pages, held, values, accounting="charged"):
    """Trace and rules of reads of single pages, a state with some of them on H, and a predictor that knows values."""
    order = [k for k in range(len(pages)) if held[k]] + [k for k in range(len(pages)) if not held[k]]
    address = np.array(pages)
    trace = Trace.from_bytes(
        "pages", None, address[order] * 4096, np.full(len(pages), 4096), np.zeros(len(pages), bool)
    )
    system = System.from_names("H&M", shares=(max(sum(held), 1) / len(pages),), accounting=accounting)
    rules, s = system.rules(trace), empty_state(1, trace.n_pages, 2)
    reset_state(rules, s, 0, 0)
    for _ in range(sum(held)):
        serve(trace.requests, rules, s, 0, 0)
    p = new_predictor(trace.n_pages, sum(held), 1.0, 2.0, np.random.default_rng(0))
    p.value_us[:], p.predicted_at[:] = values, 0
    return trace, rules, s, p, empty_history(trace.n_pages, sum(held))


def slow_run(pages, held, values, seed, moves=True):
    """The pages that leave with page number `seed`, as `value_rule.py` describes them."""
    one, further = (ONE, FURTHER) if moves else (0.0, 0.0)
    run, total = [seed], one + values[seed]
    while len(run) < MAX_RUN_PAGES:
        beside = [k for k in (run[0] - 1, run[-1] + 1) if 0 <= k < len(pages) and held[k]]
        beside = [k for k in beside if min(abs(pages[k] - pages[other]) for other in run) == 1]
        if not beside:
            break
        chosen = min(beside, key=lambda k: max(values[k], 0.0))
        more = further + max(values[chosen], 0.0)
        if (total + more) / (len(run) + 1) >= total / len(run):
            break
        run, total = sorted([*run, chosen]), total + more
    lost = values[seed] + sum(max(values[k], 0.0) for k in run if k != seed)
    return run, lost, (one + further * (len(run) - 1) + lost) / len(run)


@given(st.data())
@pytest.mark.parametrize("accounting", ["charged", "free"])
def test_the_run_that_leaves_is_the_cheapest_of_its_slow_twin(accounting, data):
    n = data.draw(st.integers(2, 45))
    pages = np.cumsum([1] + data.draw(st.lists(st.sampled_from([1, 1, 1, 1, 5]), min_size=n - 1, max_size=n - 1)))
    held = data.draw(st.lists(st.booleans(), min_size=n, max_size=n))
    values = [float(v) for v in data.draw(st.lists(st.integers(-20, 60), min_size=n, max_size=n))]
    if not any(held):
        return
    trace, rules, s, p, history = holding(pages.tolist(), held, values, accounting)
    asked = data.draw(st.integers(0, n - 1))  # the request's own page never leaves
    caution = 1.0 if accounting == "charged" else 0.0
    decision, random = Decision.zeros(n), make_rng(data.draw(st.integers(0, 99)))
    begin_decision(decision, asked, 1)
    front, back, lost = cheapest_run(trace.requests, rules, s, 0, caution, 0, p, history, 0, decision, random)
    may = [k and i != asked for i, k in enumerate(held)]
    runs = [slow_run(pages, may, values, k, accounting == "charged") for k in range(n) if may[k]]
    if front == back:
        assert not runs
        return
    found = list(range(front, back))
    assert any(found == run and lost == pytest.approx(max(value, 0.0)) for run, value, _ in runs)
    if len(runs) <= 3:  # so few are all drawn
        of_found = min(each for run, _, each in runs if run == found)
        assert of_found == pytest.approx(min(each for _, _, each in runs))


def comes(value):
    """Whether a page that will save so much replaces one of four neighbours worth nothing; and who else leaves."""
    trace, rules, s, p, history = holding([0, 1, 2, 3, 9], [True] * 4 + [False], [0.0] * 4 + [value])
    decision = Decision.zeros(trace.n_pages)
    found = admits_by_value(
        trace.requests, rules, s, 0, 1.0, 0, p, history, 0, initial_prices(rules), decision, make_rng(0)
    )
    if found:
        serve(trace.requests, rules, s, 0, 0, decision.n_spare[0])
    return found, s.alloc.bin_of[0].tolist()


def test_neighbours_leave_together_and_a_request_pays_for_the_place_it_needs():
    a_place = (ONE + 3 * FURTHER) / 4
    assert comes(10.0 + a_place - 0.1) == (False, [0, 0, 0, 0, 1])
    assert comes(10.0 + a_place + 0.1) == (True, [1, 1, 1, 1, 0])


def test_runs_that_leave_for_one_request_are_different_ones():
    """A request for two pages finds four scattered ones: the two that are worth least leave, each once."""
    offset, size = np.array([0, 2, 4, 6, 8]) * 4096, np.array([1, 1, 1, 1, 2]) * 4096
    trace = Trace.from_bytes("scattered", None, offset, size, np.zeros(5, bool))
    rules, s = System.from_names("H&M", shares=(4 / 6,)).rules(trace), empty_state(1, trace.n_pages, 2)
    reset_state(rules, s, 0, 0)
    for _ in range(4):
        serve(trace.requests, rules, s, 0, 0)
    p = new_predictor(trace.n_pages, 4, 1.0, 2.0, np.random.default_rng(0))
    p.value_us[:], p.predicted_at[:] = [9.0, 1.0, 0.0, 9.0, 99.0, 99.0], 0
    history, decision = empty_history(trace.n_pages, 4), Decision.zeros(trace.n_pages)
    assert admits_by_value(
        trace.requests, rules, s, 0, 1.0, 0, p, history, 0, initial_prices(rules), decision, make_rng(0)
    )
    assert decision.n_spare[0] == 0
    serve(trace.requests, rules, s, 0, 0, decision.n_spare[0])
    assert s.alloc.bin_of[0].tolist() == [0, 1, 1, 0, 0, 0]


def test_a_price_is_what_places_cost_lately():
    _, rules, *_ = holding([0, 1], [True, False], [0.0, 0.0])
    price = initial_prices(rules)
    assert price.tolist() == [[ONE, 0.0]]
    for _ in range(500):
        update_price(rules, price, 0, 4, 12.0)
    np.testing.assert_allclose(price, [[(ONE + 3 * FURTHER) / 4, 3.0]], rtol=1e-3)
    assert slot_move_us(rules, price, 0, 1) == price[0, 0]
    assert slot_move_us(rules, price, 0, 8) == pytest.approx((ONE + 7 * FURTHER) / 8)  # many at once cost no more


def test_who_finds_a_free_place_looks_now_and_then_at_what_places_cost():
    """Else a price that was once too high would never be corrected: nobody would come, and nobody leave."""
    trace, rules, s, p, history = holding([0, 1, 2, 3, 9], [True] * 4 + [False], [2.0] * 5)
    price, decision, random = initial_prices(rules), Decision.zeros(5), make_rng(0)
    begin_decision(decision, 4, 1)
    price[0] = 1000.0
    for _ in range(5_000):
        probe_price(trace.requests, rules, s, 0, 1.0, 0, p, history, 0, price, decision, random)
    np.testing.assert_allclose(price, [[(ONE + 3 * FURTHER) / 4, 2.0]], rtol=1e-2)

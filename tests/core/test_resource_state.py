"""The kernels of `ResourceState` agree with the reference, and `check` detects an inconsistent state."""

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.core.resource_state import (
    NO_ITEM,
    UNPLACED,
    ResourceState,
    check,
    clear,
    empty_resource_state,
    fits,
    move,
    move_run,
    place,
    place_all,
    remove,
    touch,
    touch_last,
)
from tests.reference.resource_state_reference import SlowResourceState

N_RESOURCES = 2
N_BINS = 3
N_ITEMS = 4
N_UNIT_ITEMS = 8  # for the test of runs

ROW = 1  # the second of two rows, so that a kernel that ignores its row fails

amounts = st.lists(st.integers(0, 5), min_size=N_RESOURCES, max_size=N_RESOURCES)
bins = st.integers(0, N_BINS - 1)
variants = st.integers(0, 1)


def make_state(capacities, demands, shapes):
    """Return a state without placed items. The arguments are those of `SlowResourceState`."""
    state = empty_resource_state(2, len(shapes), N_BINS, len(capacities[0]), len(demands), variants=2)
    state.n_items[ROW] = len(shapes)
    state.n_bins[ROW] = N_BINS
    state.capacity[ROW] = np.transpose(capacities)
    state.shape_of[ROW] = shapes

    for shape, demand_by_variant in enumerate(demands):
        state.n_variants[ROW, shape] = len(demand_by_variant)
        state.demand[ROW, shape, : len(demand_by_variant)] = demand_by_variant
    return state


def items_of(state, bin_index):
    """Return the items of a bin, in the order of its linked list."""
    items = []
    item = state.first_held[ROW, bin_index]
    while item != NO_ITEM:
        items.append(int(item))
        item = state.next_held[ROW, item]
    return items


def assert_same_state(state, twin):
    check(state, ROW)
    for bin_index in range(N_BINS):
        assert state.used[ROW, :, bin_index].tolist() == twin.used(bin_index)
        assert items_of(state, bin_index) == twin.items_of(bin_index)

    for item, bin_index in enumerate(state.bin_of[ROW]):
        assert bin_index == (twin.held[item][0] if item in twin.held else UNPLACED)


@settings(max_examples=60)
@given(
    capacities=st.lists(amounts, min_size=N_BINS, max_size=N_BINS),
    demands=st.lists(st.lists(amounts, min_size=1, max_size=2), min_size=2, max_size=2),
    shapes=st.lists(st.integers(0, 1), min_size=N_ITEMS, max_size=N_ITEMS),
    steps=st.lists(
        st.tuples(st.integers(0, N_ITEMS - 1), bins, variants, st.sampled_from((None, "first", "last"))), max_size=12
    ),
)
def test_any_sequence_of_operations_matches_the_reference(capacities, demands, shapes, steps):
    state = make_state(capacities, demands, shapes)
    twin = SlowResourceState(capacities, demands, shapes)

    for item, bin_index, variant, touched_position in steps:
        is_placed = item in twin.held
        if is_placed and touched_position == "first":
            twin.touch(item)
            touch(state, ROW, item, 1)
        if is_placed and touched_position == "last":
            twin.touch_last(item)
            touch_last(state, ROW, item)

        does_fit = twin.fits(item, bin_index, variant)
        assert fits(state, ROW, item, bin_index, variant) == does_fit

        if does_fit:
            twin.place(item, bin_index, variant)
            (move if is_placed else place)(state, ROW, item, bin_index, variant)
        elif is_placed:
            twin.remove(item)
            remove(state, ROW, item)
        assert_same_state(state, twin)

    assert not state.used[0].any()

    clear(state, ROW)
    check(state, ROW)
    assert (state.bin_of[ROW] == UNPLACED).all()


@settings(max_examples=40)
@given(
    capacities=st.lists(amounts, min_size=N_BINS, max_size=N_BINS),
    demands=st.lists(st.lists(amounts, min_size=2, max_size=2), min_size=1, max_size=N_ITEMS),
    steps=st.lists(st.tuples(st.integers(0, N_ITEMS - 1), bins, variants), max_size=12),
)
def test_the_methods_for_plain_python_match_the_reference(capacities, demands, steps):
    state = ResourceState.allocate(2, N_ITEMS, N_BINS, N_RESOURCES, variants=2)
    state.reset(ROW, np.ones((N_ITEMS, 2, N_RESOURCES)), capacity=9)  # an earlier episode must leave no trace
    state.assign(ROW, N_ITEMS - 1, 0)

    items = range(len(demands))
    state.reset(ROW, demands, np.transpose(capacities))
    twin = SlowResourceState(capacities, demands, shapes=items)

    for index, bin_index, variant in steps:
        item = index % len(items)
        if item not in twin.held:
            expected_mask = [twin.fits(item, other_bin, variant) for other_bin in range(N_BINS)]
            assert state.bins_with_room(ROW, item, variant).tolist() == expected_mask

        if twin.fits(item, bin_index, variant):
            twin.place(item, bin_index, variant)
            state.assign(ROW, item, bin_index, variant)

        assert_same_state(state, twin)
        assert state.unplaced(ROW).tolist() == [other for other in items if other not in twin.held]
        assert (state.free(ROW)[:, bin_index] + twin.used(bin_index)).tolist() == capacities[bin_index]


@pytest.mark.parametrize(
    ("demand", "capacity", "message"),
    [
        ([1, 0.5], 3, "demand: expected integers .* got 0.5"),
        ([1, -1], 3, "demand: expected integers .* got -1"),
        ([1, 1], 2**31, "capacity: expected integers .* got 2147483648"),
        ([1, 1, 1], 3, r"demand: expected at most 2 items.* got the shape \(3,\)"),
        ([[1, 1], [1, 1]], 3, r"1 resources, got the shape \(2, 2\)"),
    ],
)
def test_reset_refuses_amounts_that_it_cannot_store(demand, capacity, message):
    with pytest.raises(ValueError, match=message):
        ResourceState.allocate(1, items=2, bins=3).reset(0, demand, capacity)


@settings(max_examples=60)
@given(placements=st.lists(st.tuples(bins, variants), min_size=N_ITEMS, max_size=N_ITEMS))
def test_placing_all_items_at_once_equals_placing_them_one_by_one(placements):
    setup = {"capacities": [[99, 99]] * N_BINS, "demands": [[[1, 2], [3, 0]], [[0, 1], [2, 2]]], "shapes": [0, 1, 1, 0]}
    one_by_one = make_state(**setup)
    for item, (bin_index, variant) in enumerate(placements):
        place(one_by_one, ROW, item, bin_index, variant)

    at_once = make_state(**setup)
    place_all(at_once, ROW, np.zeros(N_ITEMS, np.int32), np.zeros(N_ITEMS, np.int32))  # must leave no trace
    place_all(at_once, ROW, *np.array(placements, np.int32).T)

    np.testing.assert_equal(at_once._asdict(), one_by_one._asdict())


@settings(max_examples=60)
@given(
    steps=st.lists(
        st.tuples(st.integers(0, N_UNIT_ITEMS - 1), st.integers(1, N_UNIT_ITEMS), bins, st.booleans()), max_size=20
    )
)
def test_touching_or_moving_a_run_equals_doing_so_item_by_item(steps):
    setup = {"capacities": [[N_UNIT_ITEMS]] * N_BINS, "demands": [[[1]]], "shapes": [0] * N_UNIT_ITEMS}
    state = make_state(**setup)
    twin = SlowResourceState(**setup)
    for item in range(N_UNIT_ITEMS):
        place(state, ROW, item, item % 2, 0)
        twin.place(item, item % 2, 0)

    for first_item, max_length, destination, is_touch in steps:
        source, _ = twin.held[first_item]

        if is_touch:
            run = range(first_item, min(first_item + max_length, N_UNIT_ITEMS))
            touch(state, ROW, first_item, len(run))
            for item in run:
                twin.touch(item)
        elif source != destination:
            source_items = twin.items_of(source)
            run = source_items[source_items.index(first_item) :][:max_length]
            move_run(state, ROW, run[0], run[-1], len(run), destination)
            for item in reversed(run):
                twin.place(item, destination, 0)

        assert_same_state(state, twin)


@pytest.fixture
def state():
    """Bin 0 has a capacity of 4, and holds item 0 of size 2 and item 1 of size 1. Items 2 and 3 have size 1."""
    state = make_state(capacities=[[4, 4], [4, 4], [1, 1]], demands=[[[2, 0]], [[1, 0]]], shapes=[0, 1, 1, 1])
    place(state, ROW, 0, 0, 0)
    place(state, ROW, 1, 0, 0)
    return state


def test_touch_last_moves_an_item_to_the_end_of_its_list(state):
    assert items_of(state, 0) == [1, 0]

    touch_last(state, ROW, 1)

    check(state, ROW)
    assert items_of(state, 0) == [0, 1]


def test_removing_an_item_frees_its_resources(state):
    remove(state, ROW, 0)

    assert state.used[ROW, 0, 0] == 1
    assert state.n_held[ROW, 0] == 1


def test_a_full_bin_fits_only_the_items_that_it_already_holds(state):
    place(state, ROW, 2, 0, 0)

    assert fits(state, ROW, 0, 0, 0)
    assert not fits(state, ROW, 3, 0, 0)


@pytest.mark.parametrize(
    ("field", "index", "value"),
    [
        ("used", (ROW, 0, 0), 1),
        ("capacity", (ROW, 0, 0), 2),
        ("n_held", (ROW, 0), 1),
        ("first_held", (ROW, 0), 0),
        ("last_held", (ROW, 0), 1),
        ("bin_of", (ROW, 0), 1),
    ],
)
def test_check_detects_a_corrupted_field(field, index, value, state):
    check(state, ROW)

    getattr(state, field)[index] = value

    with pytest.raises(ValueError, match=f"Row {ROW}"):
        check(state, ROW)

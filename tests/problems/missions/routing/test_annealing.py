"""The search for routes and teams: its schedules are valid, repeatable and locally optimal."""

from copy import deepcopy
from dataclasses import replace
from itertools import pairwise, product

import numpy as np
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from allocenv.problems.missions.instances.generators import dcmrta, heteromrta
from allocenv.problems.missions.readers.benchmarks import benchmark_missions
from allocenv.problems.missions.routing.annealing import anneal
from allocenv.problems.missions.routing.bound import max_served_value
from allocenv.problems.missions.routing.dispatch import make_layout
from allocenv.problems.missions.routing.model import BENCHMARK_SPEED, Routing
from allocenv.problems.missions.routing.objective import TIME
from allocenv.problems.missions.routing.planner import plan_routing
from tests.reference.routing_reference import simulate

SEEDS = st.integers(0, 2**32)
AMPLE_SECONDS = 60.0
TOLERANCE = 1e-9


def search(problem, iterations=300):
    return anneal(problem, AMPLE_SECONDS, seed=3, max_iterations=iterations)


def on_a_line(n_entities=2, **fields):
    """Return robots at 0, and tasks at 1 and 2 that take 3 and 1. The second task needs two robots."""
    defaults = {
        "start_xy": [[0, 0]] * n_entities,
        "ability": [[1]] * n_entities,
        "task_xy": [[1, 0], [2, 0]],
        "need": [[1], [2]],
        "duration": [3, 1],
        "speed": 1.0,
    }
    return Routing.create(**defaults | fields)


def random_problem(seed):
    """Return a problem of either benchmark's kind, or one with robots of several skills and any needs."""
    rng = np.random.default_rng(seed)
    if seed % 3 == 0:
        return dcmrta(rng, n_entities=5, n_tasks=8)
    if seed % 3 == 1:
        return heteromrta(rng, n_entities=10, n_tasks=7)

    ability = rng.integers(0, 3, (5, 3))
    need = np.minimum(rng.integers(0, 5, (7, 3)), ability.sum(axis=0))
    return Routing.create(rng.random((5, 2)), ability, rng.random((7, 2)), need, rng.random(7))


def test_a_team_starts_when_its_last_member_is_there():
    """Both robots work on the far task from 2 to 3. One then works on the near task from 4 to 7, and is home at 8."""
    schedule = search(on_a_line()).schedule

    assert schedule.start.tolist() == [4, 2]
    assert schedule.makespan == 8
    assert sorted(schedule.routes) == [[1], [1, 0]]


@pytest.mark.parametrize("n_tasks", [1, 2])
def test_kernels_get_arrays_of_the_same_type_for_any_number_of_tasks(n_tasks):
    """A read-only array is a type of its own: a plan for a single task would wait ten seconds for the compiler."""
    problem = on_a_line(task_xy=[[2, 2]] * n_tasks, need=[[1]] * n_tasks, duration=[1] * n_tasks, return_home=True)

    for array in make_layout(problem):
        assert array.flags.writeable
        assert array.flags.c_contiguous


@pytest.mark.slow
@settings(max_examples=60)
@given(SEEDS)
def test_an_event_simulation_gives_the_routes_the_same_times(seed):
    problem = random_problem(seed)
    schedule = search(problem, iterations=10).schedule

    starts, makespan = simulate(problem, schedule.routes, BENCHMARK_SPEED)

    assert [starts[task] for task in range(problem.n_tasks)] == pytest.approx(schedule.start.tolist())
    assert makespan == pytest.approx(schedule.makespan)


@settings(max_examples=60)
@given(SEEDS)
def test_teams_cover_their_task_and_have_no_redundant_member(seed):
    problem = random_problem(seed)
    schedule = search(problem, iterations=10).schedule

    for team, need in zip(schedule.team, problem.need, strict=True):
        total_ability = problem.ability[team].sum(axis=0)
        assert (total_ability >= need).all()
        for member_ability in problem.ability[team]:
            assert (total_ability - member_ability < need).any()


def test_a_task_that_the_fleet_cannot_cover_is_left_out():
    schedule = plan_routing(on_a_line(need=[[1], [3]]), seconds=0.05)

    assert np.isinf(schedule.start).tolist() == [False, True]


@pytest.mark.slow
@settings(max_examples=20)
@given(SEEDS)
@example(3227)  # ends later to save travel
def test_the_search_repeats_with_its_seed_and_is_no_worse_for_more_iterations(seed):
    problem = random_problem(seed)
    result = search(problem)

    assert result.schedule.routes == search(problem).schedule.routes
    assert result.objectives[TIME] <= search(problem, iterations=0).objectives[TIME] + TOLERANCE

    by_makespan = replace(problem, objective="makespan")
    assert search(by_makespan).schedule.makespan <= search(by_makespan, iterations=0).schedule.makespan + TOLERANCE


def makespan_and_travel(problem, routes):
    makespan = 0.0
    total_travel = 0.0
    for robot, route in enumerate(routes):
        depot = problem.n_tasks + robot
        travel = sum(problem.travel_times[leg] for leg in pairwise([depot, *route, depot]))
        makespan = max(makespan, travel + problem.duration[route].sum())
        total_travel += travel
    return makespan, total_travel


def neighbours(routes):
    """Yield all routes that result from moving one task, or from swapping two."""
    positions = [(robot, index) for robot, route in enumerate(routes) for index in range(len(route))]
    route_ends = [(robot, len(route)) for robot, route in enumerate(routes)]

    for (robot, index), (other_robot, other_index) in product(positions, positions + route_ends):
        moved = deepcopy(routes)
        task = moved[robot].pop(index)
        moved[other_robot].insert(other_index, task)
        yield moved

    for (robot, index), (other_robot, other_index) in product(positions, positions):
        swapped = deepcopy(routes)
        swapped[robot][index] = routes[other_robot][other_index]
        swapped[other_robot][other_index] = routes[robot][index]
        yield swapped


@pytest.mark.parametrize("seed", range(5))
def test_no_single_move_or_swap_saves_travel_without_ending_later(seed):
    rng = np.random.default_rng(seed)
    task_xy = rng.random((12, 2))
    depots = rng.random((3, 2))
    problem = Routing.create(depots, [[1]] * 3, task_xy, need=[[1]] * 12, duration=[0.3] * 12, speed=1.0)

    routes = search(problem, iterations=20_000).schedule.routes
    makespan, travel = makespan_and_travel(problem, routes)

    for neighbour in neighbours(routes):
        other_makespan, other_travel = makespan_and_travel(problem, neighbour)
        assert other_makespan > makespan + TOLERANCE or other_travel > travel - TOLERANCE


def test_a_task_that_is_in_reach_only_by_way_of_another_is_served():
    """Measured travel times can break the triangle inequality: task 0 is 10 away, but only 2 by way of task 1."""
    depot = 2
    travel_times = np.full((3, 3), 10.0)
    travel_times[depot, 1] = 1.0
    travel_times[1, 0] = 1.0
    tasks = {"need": [[1], [1]], "duration": [1, 1], "value": [9, 1], "latest_end": 5.0}

    schedule = search(on_a_line(1, **tasks, travel_times=travel_times, return_home=False)).schedule

    assert schedule.start.tolist() == [3, 1]
    assert schedule.routes == [[1, 0]]


def test_the_bound_counts_the_most_valuable_tasks_that_fit_into_the_day():
    """Two people have five hours each, and a task takes an hour of travel and an hour of work. Five tasks fit."""
    tasks = {"task_xy": [[x, 0] for x in range(1, 7)], "need": [[1]] * 6, "duration": [1.0] * 6}
    problem = on_a_line(**tasks, value=[1, 2, 3, 4, 5, 6], shift=[[0, 5]] * 2, return_home=False)
    is_served = np.isfinite(search(problem).schedule.start)

    assert max_served_value(problem) == 6 + 5 + 4 + 3 + 2
    assert problem.value[is_served].sum() <= max_served_value(problem)


@pytest.mark.data
@pytest.mark.parametrize(("preset", "method"), [("dcmrta", "rl_lf"), ("heteromrta", "sas")])
def test_plans_are_shorter_than_the_published_ones(preset, method):
    missions = benchmark_missions(preset)
    published = np.mean([mission.published[method] for mission in missions])

    assert np.mean([search(mission.routing).schedule.makespan for mission in missions]) < published

"""Coalition routing: schedules, greedy orders and search."""

from dataclasses import replace
from itertools import pairwise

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
from allocenv.problems.missions.routing.planner import plan_routing
from tests.reference import routing_reference

SEEDS = st.integers(0, 2**32)


def searched(problem, tries=300):
    return anneal(problem, 60.0, 3, max_iterations=tries).schedule


def line(n_entities=2, **fields):
    """Robots at 0, tasks at 1 and 2 on a line, speed 1, durations 3 and 1; the second needs two robots."""
    whole = {
        "start_xy": [[0, 0]] * n_entities,
        "ability": [[1]] * n_entities,
        "task_xy": [[1, 0], [2, 0]],
        "need": [[1], [2]],
        "duration": [3, 1],
        "speed": 1.0,
    }
    return Routing.create(**{**whole, **fields})


def drawn(seed):
    """A random problem: of either benchmark's kind, or with robots of several skills and any need."""
    rng = np.random.default_rng(seed)
    kind = seed % 3
    if kind == 0:
        return dcmrta(rng, n_entities=5, n_tasks=8)
    if kind == 1:
        return heteromrta(rng, n_entities=10, n_tasks=7)
    ability = rng.integers(0, 3, (5, 3))
    need = np.minimum(rng.integers(0, 5, (7, 3)), ability.sum(0))
    return Routing.create(rng.random((5, 2)), ability, rng.random((7, 2)), need, rng.random(7))


def test_a_team_starts_when_its_last_member_is_there():
    # Both reach task 1 at 2 and are done at 3; one of them works on task 0 from 4 to 7 and is home at 8.
    schedule = searched(line())
    assert schedule.start.tolist() == [4, 2]
    assert schedule.makespan == 8
    assert sorted(schedule.routes) == [[1], [1, 0]]


@pytest.mark.parametrize("n_tasks", [1, 2])
def test_kernels_get_arrays_of_the_same_type_for_any_number_of_tasks(n_tasks):
    """A read-only array is a type of its own: a plan for a single task would wait ten seconds for the compiler."""
    problem = Routing.create(
        [(0, 0), (1, 1)], [[1], [1]], [(2, 2)] * n_tasks, [[1]] * n_tasks, [1] * n_tasks, return_home=True
    )
    for array in make_layout(problem):
        assert array.flags.writeable
        assert array.flags.c_contiguous


@settings(max_examples=60)
@given(SEEDS)
def test_an_event_simulation_times_the_routes_the_same(seed):
    problem = drawn(seed)
    schedule = searched(problem, 10)
    start, makespan = routing_reference.run(problem, schedule.routes, BENCHMARK_SPEED)
    assert [start[task] for task in range(problem.n_tasks)] == pytest.approx(schedule.start.tolist())
    assert makespan == pytest.approx(schedule.makespan)


@settings(max_examples=60)
@given(SEEDS)
def test_teams_cover_their_task_and_have_no_idler(seed):
    problem = drawn(seed)
    schedule = searched(problem, 10)
    for task, team in enumerate(schedule.team):
        assert (problem.ability[team].sum(0) >= problem.need[task]).all()
        for r in np.flatnonzero(team):
            rest = team.copy()
            rest[r] = False
            assert (problem.ability[rest].sum(0) < problem.need[task]).any()


def test_tasks_nobody_can_cover_are_left_out():
    problem = line(need=[[1], [3]])
    assert np.isinf(plan_routing(problem, 0.05).start).tolist() == [False, True]


@settings(max_examples=20)
@given(SEEDS)
@example(3227)  # ends later to save travel
def test_search_is_the_same_for_the_same_seed_and_no_worse_with_more_tries(seed):
    problem = drawn(seed)
    one, two = (searched(problem) for _ in range(2))
    assert one.routes == two.routes
    first, later = (anneal(problem, 60.0, 3, max_iterations=tries).objectives[1] for tries in (0, 300))
    assert later <= first + 1e-9
    alone = replace(problem, objective="makespan")
    assert searched(alone).makespan <= searched(alone, 0).makespan + 1e-9


@pytest.mark.parametrize("seed", range(5))
def test_no_task_moved_or_swapped_alone_saves_travel_without_ending_later(seed):
    """Equal tasks on a plane: of the plans with the same last return home, none nearby drives less."""
    rng = np.random.default_rng(seed)
    places, depots = rng.random((12, 2)), rng.random((3, 2))
    problem = Routing.create(depots, [[1]] * 3, places, [[1]] * 12, [0.3] * 12, speed=1.0)
    times, routes = problem.travel_times, searched(problem, 20_000).routes

    def lengths(days):
        stops = [[12 + r, *day, 12 + r] for r, day in enumerate(days)]
        ways = [sum(times[a, b] for a, b in pairwise(stop)) for stop in stops]
        return max(way + 0.3 * len(day) for way, day in zip(ways, days, strict=True)), sum(ways)

    home, way = lengths(routes)
    spots = [(r, i) for r, day in enumerate(routes) for i in range(len(day))]
    for r, i in spots:
        for q, j in [*spots, *((q, len(day)) for q, day in enumerate(routes))]:
            moved, swapped = ([list(day) for day in routes] for _ in range(2))
            task = moved[r].pop(i)
            moved[q].insert(j, task)
            if (q, j) in spots:
                swapped[r][i], swapped[q][j] = swapped[q][j], swapped[r][i]
            for days in (moved, swapped):
                later, longer = lengths(days)
                assert later > home + 1e-9 or longer > way - 1e-9


def test_what_fits_only_by_way_of_another_task_is_not_left_out():
    """Task 0 is worth more, and 10 away with 5 to go; by way of task 1 it is 2 away, as measured ways can be."""
    ways = np.full((3, 3), 10.0)
    ways[2, 1] = ways[1, 0] = 1.0
    problem = line(
        1, need=[[1], [1]], duration=[1, 1], value=[9, 1], latest_end=5.0, travel_times=ways, return_home=False
    )
    schedule = searched(problem)
    assert schedule.start.tolist() == [3, 1]
    assert schedule.routes == [[1, 0]]


def test_a_bound_tells_how_much_the_day_can_hold():
    """Five hours for two people: of six tasks with an hour's work an hour apart, two each, and a half more."""
    tasks = {"task_xy": [[i, 0] for i in range(1, 7)], "need": [[1]] * 6, "duration": [1.0] * 6}
    problem = line(value=[1, 2, 3, 4, 5, 6], shift=[[0, 5]] * 2, return_home=False, **tasks)
    assert max_served_value(problem) == 6 + 5 + 4 + 3 + 2
    assert problem.value[np.isfinite(searched(problem).start)].sum() <= 20


@pytest.mark.data
@pytest.mark.parametrize(("preset", "method"), [("dcmrta", "rl_lf"), ("heteromrta", "sas")])
def test_plans_are_shorter_than_those_of_the_published_agents(preset, method):
    missions = benchmark_missions(preset)
    published = np.mean([mission.published[method] for mission in missions])
    assert np.mean([searched(mission.routing).makespan for mission in missions]) < published

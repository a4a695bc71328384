"""Rolling-horizon matching: its assignment, where it is offered, and what it gains."""

import itertools
import json
import math

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import allocenv
from allocenv.core.batch import Batch
from allocenv.core.solving.rollout import rollout
from allocenv.problems.registry import solvers_of
from allocenv.problems.task.instance import build_instance
from allocenv.problems.task.problem import TaskAllocation
from allocenv.problems.task.solvers.matching import MatchingPolicy
from allocenv.problems.task.state import OPEN
from benchmarks.pages.scarce_fleet import delivery_day
from tests.reference.matching_reference import Round


def plain_problem(instance, **params):
    return TaskAllocation.on(instance, preset="plain", action="entity", **params)


def play(instance, **params):
    (episode,) = rollout(plain_problem(instance, **params), [instance], MatchingPolicy())
    assert episode.valid
    return episode


def finish_times(instance, **params):
    """Return when each task is done, which is infinite for those that never are."""
    batch = Batch(plain_problem(instance, **params), 1)
    batch.load([instance])
    policy = MatchingPolicy()
    while not batch.state.model.is_over[0]:
        batch.step(policy(batch))
    return batch.state.model.done_at[0, : instance.n_tasks].tolist()


def on_a_line(entity_xs, task_xs, **fields):
    """Return an instance with one ability, in which each task is worth 10 and each entity is free of charge."""
    n_entities, n_tasks = len(entity_xs), len(task_xs)
    defaults = {
        "cost": [0] * n_entities,
        "ability": [[1]] * n_entities,
        "value": [10] * n_tasks,
        "need": [[1]] * n_tasks,
    }
    places = {"xy": np.outer(entity_xs, [1, 0]), "task_xy": np.outer(task_xs, [1, 0])}
    return build_instance(**defaults | places | fields, slots=n_tasks)


@pytest.mark.parametrize(("first_work", "response"), [(5, 4 + 1), (50, 19)])
def test_a_task_waits_for_a_busy_entity_only_if_that_is_there_first(first_work, response):
    instance = on_a_line([0, 20], [0, 1], work=[first_work, 1], arrival=[0, 1])

    assert play(instance).metrics["response"] == response / 2


def test_a_generalist_is_kept_for_the_task_that_only_it_can_do():
    instance = on_a_line([0, 2], [0, 1], ability=[[1, 1], [1, 0]], need=[[1, 0], [0, 1]], work=20)

    assert play(instance).actions[:2].tolist() == [[0, 1], [1, 0]]


def test_a_valuable_task_goes_before_a_slightly_nearer_one():
    instance = on_a_line([0], [1, -2], value=[1, 10], work=5)

    assert play(instance, decay=0.9).actions[0].tolist() == [0, 1]


@pytest.mark.parametrize(
    ("fields", "params"), [({"cost": [11]}, {}), ({"owner": 0}, {}), ({}, {"horizon": 3.0})], ids=str
)
def test_no_entity_is_sent_at_a_loss_to_its_own_task_or_too_late(fields, params):
    problem = plain_problem(instance := on_a_line([0], [3], **fields), **params)

    assert play(instance, **params).actions.tolist() == [list(problem.noop_action)]


def random_instance(rng):
    n_entities, n_tasks = 3, 7
    return build_instance(
        cost=rng.uniform(0, 3, n_entities),
        ability=[[2, 2], *rng.integers(0, 3, (n_entities - 1, 2))],
        value=rng.uniform(1, 10, n_tasks),
        need=np.array([[1, 0], [0, 2], [1, 1]])[rng.integers(3, size=n_tasks)],
        slots=4,
        xy=rng.uniform(0, 5, (n_entities, 2)),
        rate=rng.uniform(0, 0.3, n_entities),
        task_xy=rng.uniform(0, 5, (n_tasks, 2)),
        task_rate=rng.uniform(0, 0.3, n_tasks),
        work=rng.uniform(1, 8, n_tasks),
        arrival=rng.uniform(0, 20, n_tasks),
    )


def specialists_instance(rng):
    """Return a day with five entities of two kinds, whose tasks need one to three of them."""
    n_entities, n_tasks = 5, 7
    return build_instance(
        cost=rng.uniform(0, 4, n_entities),
        ability=np.eye(2)[[0, 0, 0, 1, 1]],
        value=rng.uniform(1, 15, n_tasks),
        need=np.array([[1, 0], [0, 1], [2, 0], [1, 1], [2, 1], [0, 3]])[rng.integers(6, size=n_tasks)],
        slots=n_tasks,
        xy=rng.uniform(0, 5, (n_entities, 2)),
        task_xy=rng.uniform(0, 5, (n_tasks, 2)),
        work=rng.uniform(1, 8, n_tasks),
        arrival=rng.uniform(0, 20, n_tasks),
    )


@pytest.mark.slow
@pytest.mark.parametrize("make_instance", [random_instance, specialists_instance])
@settings(max_examples=20)
@given(seed=st.integers(0, 2**20))
def test_each_round_sends_the_free_teams_of_the_best_of_all_assignments(make_instance, seed):
    instance = make_instance(np.random.default_rng(seed))
    problem = plain_problem(instance, decay=0.95, grace=4.0, speed=1.5, horizon=35.0)
    params = problem.params_of(instance)
    batch = Batch(problem, 1)
    batch.load([instance])
    state, policy = batch.state.model, MatchingPolicy()
    fleet = [(0.0, place) for place in instance.xy]

    while not state.is_over[0]:
        now = state.now[0]
        expected = Round(instance, params, now, fleet).departures(state.bin_task[0, state.phase[0] == OPEN].tolist())

        joined = []
        while tuple(action := policy(batch)[0].tolist()) != problem.noop_action:
            joined.append(action)
            batch.step(np.array([action], np.int32))

        assert [(entity, state.bin_task[0, task_bin]) for entity, task_bin in joined] == expected
        for entity, task_bin in joined:
            fleet[entity] = (state.finish_time[0, task_bin], state.bin_xy[0, task_bin].copy())
        batch.step(np.array([action], np.int32))


def test_it_plays_each_row_of_a_batch_as_it_would_alone():
    instances = [random_instance(np.random.default_rng(seed)) for seed in range(3)]
    problem = TaskAllocation("plain", source=instances, action="entity", decay=0.95)

    together = rollout(problem, instances, MatchingPolicy())

    assert [episode.cost for episode in together] == [play(instance, decay=0.95).cost for instance in instances]


# Teams


def test_a_free_member_waits_for_its_busy_partner():
    instance = on_a_line([0, 0], [0, 0, 0], need=[[1], [2], [1]], value=[10, 100, 10], work=5, arrival=[0, 1, 1])

    assert finish_times(instance) == [5, 10, 15]


@pytest.mark.parametrize(
    ("need", "cost", "owner"),
    [([1, 2], 0, -1), ([1, 1], 1000, -1), ([1, 1], 0, 1)],
    ids=["too few", "too expensive", "the owner"],
)
def test_a_valuable_team_that_never_fills_starves_no_other_team(need, cost, owner):
    abilities = [[1, 0], [0, 1], [1, 0]]
    fields = {"ability": abilities, "cost": [0, cost, 0], "need": [need, [2, 0]], "owner": [owner, -1]}

    assert finish_times(on_a_line([0, 0, 0], [0, 0], value=[100, 1], work=5, **fields)) == [math.inf, 5]


def test_two_teams_that_each_want_the_nearer_half_of_the_fleet_take_turns():
    instance = on_a_line([0, 10], [1, 9], need=[[2], [2]], value=[11, 10], work=1)

    assert finish_times(instance) == [10, 19]


@pytest.mark.parametrize(("value", "n_done"), [(8, 1), (6, 0)])
def test_a_cheap_member_makes_up_for_an_expensive_one_only_if_the_team_is_profitable(value, n_done):
    instance = on_a_line([5, 0, 0], [0], cost=[1, 6, 6], need=[[2]], value=[value], work=1)

    episode = play(instance)

    assert (episode.metrics["done"], episode.metrics["cost"]) == (n_done, 7 * n_done)


def test_no_team_is_sent_whose_slowest_member_turns_it_into_a_loss():
    """The near entity would be worth its cost, if the task did not have to wait for a far partner."""
    instance = on_a_line([0, 10, 10], [0], cost=[3, 0, 0], ability=[[1, 0], [1, 0], [0, 1]], need=[[1, 1]], work=1)

    assert play(instance, decay=0.85).metrics["cost"] == 0


@pytest.mark.slow
@settings(max_examples=50)
@given(seed=st.integers(0, 2**20))
def test_without_decay_exactly_the_tasks_with_a_profitable_team_are_done(seed):
    instance = specialists_instance(np.random.default_rng(seed))
    teams = [np.array(team) for team in itertools.product([False, True], repeat=instance.n_entities)]

    is_profitable = [
        any(all(instance.ability[team].sum(axis=0) >= need) and instance.cost[team].sum() < value for team in teams)
        for need, value in zip(instance.need, instance.value, strict=True)
    ]

    assert np.isfinite(finish_times(instance, horizon=1000.0)).tolist() == is_profitable


# Where it is offered


@pytest.mark.parametrize("action", ["team", "member", "entity"])
@pytest.mark.parametrize(
    ("ability", "need", "is_offered"),
    [(2, 2, True), (1, 2, True), (2, 3, False), (2, 4, True)],
    ids=["single", "specialists", "other team", "impossible"],
)
def test_it_is_offered_unless_a_task_takes_a_team_of_others_than_specialists(ability, need, is_offered, action):
    instance = on_a_line([0, 0], [0, 0], ability=[[1], [ability]], need=[[1], [need]])

    assert ("matching" in solvers_of(TaskAllocation.on(instance, preset="plain", action=action))) == is_offered


def test_elsewhere_it_is_refused_with_the_reason():
    with pytest.raises(allocenv.UserError, match=r"matching works only on days .* one unit of one ability, since"):
        allocenv.evaluate("task", against="matching", limit=1)


@pytest.mark.slow
@pytest.mark.parametrize("problem", ["task", "task/members"])
def test_it_competes_for_the_reference_and_beats_rate_with_a_scarce_fleet(problem, tmp_path):
    file = tmp_path / "day.json"
    file.write_text(json.dumps(delivery_day(np.random.default_rng(50))))

    results = allocenv.evaluate(problem, against="heuristic", instances=file, progress=False, processes=1)

    responses = {row.method: row.metrics["response"] for row in results.rows}
    assert "matching" in results.rules
    assert responses["matching"] < 0.7 * responses["rate"]

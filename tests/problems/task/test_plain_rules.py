"""A user's file is played under the plain rules: whole, with the nearest teams, and with its assumptions named."""

import itertools
import json
import tracemalloc

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import allocenv
from allocenv.agents.config.layers import ConfigLayers
from allocenv.agents.engines.fine_tuning import adapt
from allocenv.core.batch import Batch
from allocenv.core.solving.rollout import rollout
from allocenv.heuristics import random_legal
from allocenv.problems.registry import spec_of
from allocenv.problems.task.instance import build_instance
from allocenv.problems.task.instances.files import read_instance
from allocenv.problems.task.problem import TaskAllocation
from allocenv.problems.task.teams.bounds import upper_bound
from allocenv.tools.registry import planners_params
from allocenv.utils.errors import UserError
from allocenv.utils.notes import Weight, with_weight
from tests.support.notes import weights, words

UNIX_TIME = 1_600_000_000
METHODS = [("task", "greedy"), ("task", "nearest"), ("task", "rate"), ("task/members", "greedy")]


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    (tmp_path / "days").mkdir()
    monkeypatch.chdir(tmp_path)


def write_day(entities, tasks, name="monday", **rules):
    """Write a file into `days`. Unless it says otherwise, a task is at 0, needs one entity, is worth 10 and takes 1."""
    path = f"days/{name}.json"
    with open(path, "w") as file:
        json.dump({"entities": entities, "tasks": [{"value": 10} | task for task in tasks], **rules}, file)
    return path


def write_busy_day(seed, n_entities=6, n_tasks=40, time_unit=1, **rules):
    """Write a random day of about eight hours, in this many units of time per minute."""
    rng = np.random.default_rng(seed)
    entities = [{"x": x, "y": y} for x, y in rng.uniform(0, 10, (n_entities, 2))]
    tasks = [
        {"x": x, "y": y, "arrival": arrival * time_unit, "work": work * time_unit, "value": value}
        for x, y, arrival, work, value in rng.uniform([0, 0, 0, 5, 1], [10, 10, 480, 60, 3], (n_tasks, 5))
    ]
    return write_day(entities, tasks, f"day{seed}", speed=1 / time_unit, decay=0.99 ** (1 / time_unit), **rules)


def evaluate(instances="days", against="greedy", problem="task", **params):
    return allocenv.evaluate(problem, against=against, instances=instances, params=params, progress=False, processes=1)


def metrics(*args, **kwargs):
    return evaluate(*args, **kwargs).rows[0].metrics


def notes(results):
    return words(results.notes)


# The whole day


@pytest.mark.slow
@pytest.mark.parametrize(("problem", "method"), METHODS)
def test_a_long_day_is_played_whole(problem, method):
    write_day([{}], [{"arrival": 1 + 7 * index} for index in range(1600)])

    results = evaluate(against=method, problem=problem)

    assert results.rows[0].metrics["value"] == 16_000
    assert results.rows[0].metrics["response"] == 0
    assert Weight.CAUTION not in weights(results.notes)


def test_all_tasks_that_have_arrived_are_served_at_once():
    write_day([{}] * 12, [{"work": 30}] * 12)

    assert metrics()["time"] == 30


@pytest.mark.parametrize("method", ["greedy", "rate"])
def test_an_overloaded_fleet_has_enough_time_and_slots(method):
    write_busy_day(0, n_entities=1, n_tasks=80)

    result = metrics(against=method)

    assert (result["undone"], result["queued"]) == (0, 0)


def test_tasks_that_are_not_worth_a_team_do_not_use_up_the_slots():
    write_day([{"cost": 5}], [{"arrival": 10 * index, "value": 1 if index < 20 else 10} for index in range(60)])

    assert metrics()["done"] == 40


def test_a_quiet_day_has_far_fewer_slots_than_tasks():
    assert read_instance(write_day([{}], [{"arrival": 10 * index} for index in range(100)])).slots == 2


def test_one_remote_task_does_not_give_every_task_a_slot():
    tasks = [{"x": index % 3, "arrival": index, "work": 5} for index in range(300)]
    remote = {"x": 60, "arrival": 100, "work": 1}

    near, far = (read_instance(write_day([{}] * 10, tasks + more)).slots for more in ([], [remote]))

    assert near <= far <= 1.5 * near < 50


def test_a_fleet_that_starts_far_away_has_slots_for_the_tasks_that_arrive_meanwhile():
    write_day([{"x": 200}], [{"arrival": 10 * index} for index in range(100)])

    assert metrics()["queued"] == 0


@pytest.mark.slow
def test_a_reset_builds_no_table_of_all_pairs_of_tasks():
    env = allocenv.make("task", source=write_busy_day(0, n_tasks=3000, slots=50))
    env.reset(seed=0)  # compiles

    tracemalloc.start()
    env.reset(seed=0)
    _, peak_bytes = tracemalloc.get_traced_memory()
    tracemalloc.stop()

    assert peak_bytes < 20e6


def test_the_default_table_has_the_mean_response(succeeds):
    write_day([{"x": 7.25}], [{}])

    out = succeeds("evaluate", "task", "--instances", "days", "--against", "nearest,rate")

    assert out.count(" 7.25") == 2
    assert "The response is" in out
    assert "undone" not in out


@pytest.mark.parametrize("options", [(), ("--details",)], ids=["default", "details"])
def test_the_table_shows_the_tasks_that_the_response_leaves_out(options, succeeds):
    write_day([{"cost": 5}], [{}, *[{"value": 1}] * 23])

    out = succeeds("evaluate", "task", "--instances", "days", "--against", "greedy,rate", *options)

    assert "undone" in out
    assert out.partition("The response is")[0].count(" 23.0") == 2


@pytest.mark.parametrize(
    ("entity", "task", "is_named"),
    [({"x": 3}, {}, True), ({"y": 3}, {}, True), ({"x": 3}, {"x": 0}, False), ({}, {}, False)],
)
def test_a_missing_position_is_named_as_an_assumption_if_others_have_one(entity, task, is_named):
    write_day([entity], [task])

    assert ("(0, 0)" in notes(evaluate())) == is_named


def test_needs_do_not_shrink():
    write_day([{}], [{"needs": [2]}, {"arrival": 500}], decay=0.99)

    results = evaluate()

    assert results.rows[0].metrics["done"] == 1
    assert "the whole fleet is too small for 1 of the tasks, such as 0 in monday" in notes(results)


# What a file states


def test_a_file_states_its_rules_and_parameters_override_them():
    write_day([{"x": 8}], [{}], speed=2, decay=0.9, horizon=50)

    assert metrics()["value"] == pytest.approx(10 * 0.9**5)
    assert metrics(speed=4.0, decay=0.5)["value"] == pytest.approx(10 * 0.5**3)
    assert metrics(horizon=4.0)["value"] == 0


def test_the_horizon_fits_a_speed_that_is_set():
    write_day([{"x": 8}], [{}])

    assert metrics(speed=0.01)["time"] == 801


@pytest.mark.parametrize("action", ["team", "member", "entity"])
def test_a_file_plays_beside_another_as_if_its_rules_were_parameters(action):
    instances = [read_instance(write_busy_day(0, horizon=300)), read_instance(write_busy_day(1, time_unit=60))]
    together = Batch(TaskAllocation(source=instances, action=action), 2)
    together.load(instances)
    alone = Batch(TaskAllocation(source=instances, action=action, **instances[1].rules._asdict()), 1)
    alone.load(instances[1:])
    policy = random_legal(np.random.default_rng(0))

    for _ in range(150):
        actions = policy(together)
        assert together.step(actions).rewards[1] == alone.step(actions[1:]).rewards[0]
        for in_both, in_one in zip(together.observe(), alone.observe(), strict=True):
            np.testing.assert_array_equal(in_both[1], in_one[0])


@pytest.mark.slow
@pytest.mark.parametrize(("problem", "method"), [*METHODS, ("task", "two_stage")])
def test_the_unit_of_time_makes_no_difference(problem, method):
    values = [metrics(write_busy_day(0, time_unit=unit), method, problem)["value"] for unit in (1, 60_000, 1 / 60)]

    assert values == pytest.approx([values[0]] * 3)


def test_unix_times_count_from_the_first_arrival():
    write_day([{}], [{"arrival": UNIX_TIME + offset} for offset in (0, 100, 900)], horizon=UNIX_TIME + 500)

    results = evaluate()

    assert (results.rows[0].metrics["done"], results.rows[0].metrics["time"]) == (2, 500)
    assert "the clock starts at the first Unix time" in notes(results)


def test_the_answer_names_only_what_was_assumed():
    write_day([{}], [{}], "monday", speed=2)
    write_day([{}], [{}], "tuesday", speed=2, horizon=9)

    results = evaluate()

    assert [row.instance for row in results.rows] == ["monday", "tuesday"]
    assert "values do not decay, so a delay costs nothing; the horizon" in notes(results)
    assert "time for all tasks (in 1 of 2 files)" in notes(results)
    assert "the speed is 1" not in notes(results)
    assert "do not decay" not in notes(evaluate(decay=0.9))


def test_the_papers_rules_are_available_for_a_file():
    write_day([{}], [{"arrival": 1}, {"arrival": 200}])

    results = evaluate(preset="rbf")

    assert "preset rbf, with horizon=100, decay=0.99 and 5 slots" in notes(results)
    assert "1 of the 2 tasks cannot be done within the horizon" in notes(results)


@pytest.mark.parametrize("preset", ["rbf", "material", "electric", "almighty"])
def test_a_generated_file_plays_as_it_was_generated(preset, succeeds):
    succeeds("data", "generate", "task", "--out", "days/generated.json", "--preset", preset)
    instance = TaskAllocation(preset).sample_instance(np.random.default_rng(0))

    results = evaluate()

    assert results.rows[0].metrics == metrics([instance], preset=preset)
    assert Weight.CAUTION not in weights(results.notes)


def test_naming_the_default_preset_adds_no_rivals():
    assert evaluate("validation", "heuristic", preset="rbf").methods == ["linear_cma"]


def test_files_of_different_presets_are_not_played_together():
    write_day([{}], [{}], "monday")
    write_day([{}], [{}], "tuesday", preset="rbf")

    with pytest.raises(UserError, match="expected files of one preset, got plain and rbf"):
        evaluate()


def test_a_file_is_never_played_under_another_preset_unasked():
    with pytest.raises(UserError, match="monday has the preset plain, not rbf"):
        Batch(TaskAllocation(), 1).load([read_instance(write_day([{}], [{}]))])


def test_a_speed_is_refused_where_nothing_travels():
    with pytest.raises(UserError, match="speed=2 has no effect"):
        _ = TaskAllocation("electric", speed=2.0).model_params


# Limits that cut a day short


def test_a_task_decays_while_it_waits_for_a_slot():
    write_day([{}, {}], [{"work": 3}, {"work": 3}], slots=1, decay=0.5)

    results = evaluate()

    assert results.rows[0].metrics["value"] == pytest.approx(10 * 0.5**3 + 10 * 0.5**6)
    assert "with greedy, tasks had to wait because all slots were taken" in notes(results)


def test_a_horizon_that_the_backlog_outlasts_gets_a_caution():
    write_day([{}], [{"work": 30}] * 4, horizon=100)

    assert "on 1 of 1 instances, no method did all tasks within the horizon" in notes(evaluate())


@pytest.mark.parametrize(
    ("rules", "params", "warning"),
    [
        ({}, {"step_limit": 50}, "step_limit=50 can cut the training episodes short"),
        ({"horizon": 200}, {}, "cannot be done within the horizon"),
        ({"slots": 2}, {}, "may have to wait for a slot"),
        ({}, {}, None),
    ],
)
def test_training_warns_of_each_limit(rules, params, warning):
    problem = TaskAllocation(source=write_busy_day(0, **rules), **params)

    advice = spec_of(problem).training_advice(problem, "two_stage", 1.0)

    assert warning in advice if warning else not advice


@pytest.mark.slow
def test_fine_tuning_plays_whole_days(caplog):
    for seed in range(3):
        write_busy_day(seed, n_tasks=250)
    overrides = {"train.total_steps": 16, "train.n_envs": 4, "train.figures": False}

    run = allocenv.train("task", input="days", overrides=overrides, out="runs", progress=False)

    assert allocenv.load(run).config.make_problem().max_steps > 3 * 250
    assert "step_limit" not in caplog.text


def test_training_on_a_folder_begins_its_days_at_random_times_and_validation_does_not():
    for seed in range(3):
        write_busy_day(seed)
    config = adapt(ConfigLayers.read("task", {}), "days", planners_params).config

    def first_values(problem):
        return {problem.sample_instance(np.random.default_rng(seed)).value[0] for seed in range(40)}

    assert len(first_values(config.make_problem())) > 20
    assert len(first_values(config.make_validation_problem())) == 2


@pytest.mark.parametrize("seed", range(5))
def test_a_day_from_a_random_time_has_the_same_tasks_in_the_same_span(seed):
    day = read_instance(write_busy_day(seed))
    rotated = TaskAllocation.on(day, random_start=True).sample_instance(np.random.default_rng(seed))

    first = int(np.flatnonzero(day.value == rotated.value[0])[0])
    for name in ("value", "need", "task_xy", "work", "task_rate", "owner"):
        np.testing.assert_array_equal(getattr(rotated, name), np.roll(getattr(day, name), -first, axis=0))
    assert rotated.task_name(0) == day.task_name(first)
    np.testing.assert_allclose(rotated.arrival[[0, -1]], day.arrival[[0, -1]])
    np.testing.assert_allclose(np.sort(np.diff(rotated.arrival)), np.sort(np.diff(day.arrival)), atol=1e-9)


def test_the_table_shows_the_longest_wait():
    write_day([{}], [{"work": 7}, {"work": 7}, {"work": 7}])

    results = evaluate()

    (row,) = results.rows
    assert (row.metrics["response"], row.metrics["longest_wait"]) == (7, 14)
    assert "longest" in str(results)


# Teams


@pytest.mark.parametrize(("problem", "method"), METHODS)
@pytest.mark.parametrize("cost", [0, 0.5])
@pytest.mark.parametrize("decay", [1, 0.99])
def test_of_two_equal_entities_the_nearer_one_goes(problem, method, cost, decay):
    write_day([{"x": x, "cost": cost} for x in (40, 1, 1.01)], [{}], decay=decay)

    assert metrics(against=method, problem=problem)["response"] == 1


@pytest.mark.parametrize(("problem", "method"), [("task", "greedy"), ("task/members", "greedy")])
@pytest.mark.parametrize(("cost", "response"), [(0.5, 0), (2, 10)])
def test_a_nearer_entity_goes_if_it_saves_more_than_it_costs(problem, method, cost, response):
    write_day([{"x": 10}, {"x": 0, "cost": cost}], [{}], decay=0.99)

    assert metrics(against=method, problem=problem)["response"] == response


@pytest.mark.slow
@settings(max_examples=60)
@given(seed=st.integers(0, 2**20))
def test_the_proposed_team_is_the_best_of_all_teams(seed):
    """The price of time is the first rate of decay, so the best team is that of a value which falls linearly."""
    rng = np.random.default_rng(seed)
    ability = rng.integers(0, 3, (7, 2)) + np.eye(7, 2, dtype=int) * 3
    cost, distance = rng.uniform(0, 1, 7), rng.uniform(0, 20, 7)
    instance = build_instance(cost, ability, [20], [[3, 2]], slots=1, xy=np.outer(distance, [1, 0]), work=0)
    batch = Batch(TaskAllocation.on(instance, preset="plain", decay=0.99), 1)
    batch.load([instance])

    def loss(team):
        return cost[team].sum() - 20 * np.log(0.99) * distance[team].max()

    teams = [np.array(team) for team in itertools.product([False, True], repeat=7)]
    best_loss = min(loss(team) for team in teams if (ability[team].sum(axis=0) >= [3, 2]).all())
    assert loss(batch.state.teams.team[0, 0]) == pytest.approx(best_loss, abs=1e-3)


def test_nearest_ignores_what_entities_cost_and_how_much_they_can_do():
    near = [{"x": x, "abilities": [1], "cost": 2} for x in (2, 3)]
    write_day([{"x": 3.5, "abilities": [2]}, *near], [{"needs": [2]}])

    assert metrics(against="nearest")["response"] == 3


@pytest.mark.parametrize(("problem", "method"), [("task", "nearest"), ("task", "greedy"), ("task/members", "greedy")])
def test_the_oldest_task_is_served_first_whatever_its_slot(problem, method):
    """The last task takes the slot of the first, and the horizon leaves time for only one of the last two."""
    arrivals_and_values = [(100, 1), (101, 2), (102, 4), (111, 8)]
    write_day([{}], [{"arrival": time, "value": value, "work": 10} for time, value in arrivals_and_values], horizon=130)

    assert metrics(against=method, problem=problem)["value"] == 1 + 2 + 4


@pytest.mark.parametrize("problem", ["task", "task/members"])
def test_nearest_and_rate_compete_for_the_reference_on_files(problem):
    write_busy_day(0)

    assert {"nearest", "rate"} <= set(evaluate(against="heuristic", problem=problem).rules)


@pytest.mark.slow
@pytest.mark.parametrize("params", [{}, {"decay": 0.999}, {"decay": 1.0}])
def test_the_pretrained_agent_does_not_keep_tasks_waiting(params):
    for seed in range(4):
        write_busy_day(seed, n_entities=40, n_tasks=200)

    rows = evaluate(against="nearest,two_stage", **params).rows

    nearest, agent = (
        [row.metrics["response"] for row in rows if row.method == name] for name in ("nearest", "two_stage")
    )
    assert np.mean(agent) <= np.mean(nearest) + 0.1


@pytest.mark.slow
def test_the_pretrained_members_agent_plays_a_file_only_on_request():
    write_day([{}], [{}])

    by_default, on_request = (evaluate("days", against, "task/members") for against in ("main", "main,members"))

    assert set(on_request.methods) - set(by_default.methods) == {"members"}
    assert "--against main,members adds it" in notes(by_default)


# The bound


def test_the_bound_counts_the_decay_during_the_work_and_the_horizon():
    problem = TaskAllocation(
        source=write_day([{}], [{"work": 60}, {"arrival": 95, "work": 6}], decay=0.99, horizon=100)
    )
    (instance,) = problem.file_instances

    assert upper_bound(problem.params_of(instance), instance) == pytest.approx(10 * 0.99**60)


@pytest.mark.parametrize("preset", ["plain", "rbf"])
def test_no_episode_beats_the_bound(preset):
    problem = TaskAllocation(preset, source=[write_busy_day(seed, horizon=400) for seed in range(4)])

    episodes = rollout(problem, problem.file_instances, random_legal(np.random.default_rng(0)))

    for episode, instance in zip(episodes, problem.file_instances, strict=True):
        assert 0 < -episode.cost <= upper_bound(problem.params_of(instance), instance)


# San Francisco


@pytest.mark.data
@pytest.mark.slow
def test_on_san_francisco_greedy_matching_and_the_agent_tie_with_nearest():
    results = evaluate("san_francisco", "nearest,greedy,matching,two_stage")

    def minutes(method):
        """Return the response time that would earn as much as the method, if all calls had it."""
        rows = [row for row in results.rows if row.method == method]
        shares = [row.objective / results.bounds[row.instance] for row in rows]
        return np.log(shares).mean() / np.log(0.99)

    assert results.origin == "recorded calls, simulated fleet"
    assert list(results.instance_by_label) == [f"2020-04-{day:02}" for day in range(2, 14)]
    assert all(row.metrics["undone"] == 0 for row in results.rows)
    assert minutes("nearest") == pytest.approx(2.03, abs=0.05)
    assert max(minutes("greedy"), minutes("matching"), minutes("two_stage")) <= minutes("nearest") + 0.1


# Short days


def test_a_late_task_has_lost_no_value_before_it_arrives():
    """Each is worth its team, and so frees its slot. Had it decayed since time 0, all would need a slot for ever."""
    path = write_day([{"cost": 5}], [{"arrival": 100 * index} for index in range(1, 9)], decay=0.9)

    assert read_instance(path).slots == 2


@pytest.mark.slow
@pytest.mark.parametrize("n_tasks", [1, 2])
def test_a_lone_call_is_served(n_tasks):
    for seed in range(8):
        places = np.random.default_rng(seed).integers(20, size=(3 + n_tasks, 2)).tolist()
        entities, tasks = ([{"x": x, "y": y} for x, y in part] for part in (places[:3], places[3:]))
        write_day(entities, [task | {"work": 5} for task in tasks], f"day{seed}", decay=0.99)

    results = evaluate(against="nearest,tuned_patience,pretrained")

    assert {row.metrics["undone"] for row in results.rows} == {0}


@pytest.mark.slow
def test_a_short_horizon_of_the_users_under_which_a_call_is_declined_gets_a_caution():
    write_day([{}], [{"work": 5}], horizon=10)

    (caution,) = with_weight(evaluate(against="nearest,tuned_patience").notes, Weight.CAUTION)

    assert caution.text.startswith("tuned_patience ")


def test_a_parameter_that_overrides_a_file_gets_a_note():
    write_day([{}], [{}], decay=0.99)

    assert "0.99" in notes(evaluate(decay=0.5))
    assert len(evaluate(decay=0.99).notes) == len(evaluate(decay=0.5).notes) - 1

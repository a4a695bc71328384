"""View 2 of the proposed teams under the plain rules: against its definition, and what an agent makes of it."""

import json

import numpy as np
import pytest

import allocenv
from allocenv.core.batch import Batch
from allocenv.heuristics import random_legal
from allocenv.problems.task.observation import offers, teams
from allocenv.problems.task.problem import TaskAllocation
from allocenv.problems.task.teams import features as columns

METHODS = ("pretrained", "matching")


def write_day(folder, seed, n_couriers=4, n_orders=40, minutes=150):
    """Write a day with a scarce fleet, on which some orders need two couriers."""
    rng = np.random.default_rng(seed)

    def somewhere():
        return dict(zip("xy", rng.normal(0, 1.5, 2).tolist(), strict=True))

    couriers = [somewhere() | {"abilities": {"bike": 1}, "cost": rng.uniform(0, 0.5)} for _ in range(n_couriers)]
    orders = [
        somewhere()
        | {"arrival": arrival, "work": rng.uniform(8, 20), "value": rng.uniform(8, 12)}
        | {"needs": {"bike": 1 + int(rng.random() < 0.3)}}
        for arrival in np.sort(rng.uniform(0, minutes, n_orders))
    ]
    file = folder / f"day{seed}.json"
    file.write_text(json.dumps({"speed": 0.32, "decay": 0.995, "entities": couriers, "tasks": orders}))
    return str(file)


def started(file, **params):
    batch = Batch(TaskAllocation(source=file, **params), 1)
    batch.reset(seed=0)
    return batch


def expected_columns(batch):
    """Return the changed columns of the proposed teams, from the definitions."""
    day, state = batch.instances[0], batch.state.model
    bins = np.flatnonzero(batch.state.proposals.is_legal[0])
    tasks = state.bin_task[0, bins]
    members = batch.state.teams.team[0, bins]

    trips = np.abs(state.xy[0] - day.task_xy[tasks, None]).sum(axis=2) / day.rules.speed * members
    travel, n_members = trips.max(axis=1), members.sum(axis=1)
    durations = travel + day.work[tasks]
    waited = state.now[0] - day.arrival[tasks]
    burdens = (offers.TRAVEL_WEIGHT * travel + day.work[tasks]) / np.sqrt(n_members)
    burdens /= 1 + offers.WAITING_WEIGHT * waited / durations

    time_unit = durations.min() / offers.SHORT
    values = day.value[tasks] * day.rules.decay**durations
    nets = values - members @ day.cost
    return bins, {
        columns.DURATION: offers.SHORT + (offers.LONG - offers.SHORT) * (1 - burdens.min() / burdens),
        columns.AGE: np.minimum(waited / time_unit, 3),
        columns.MEMBER_WAIT: (travel - trips.sum(axis=1) / n_members) / time_unit,
        columns.VALUE: np.log2(values / state.value_unit[0]) / 2,
        columns.NET: np.log2(nets / state.value_unit[0]) / 2,
        columns.MARGIN: nets / values,
    }


@pytest.mark.parametrize("seed", range(3))
def test_the_offers_of_a_random_episode_match_their_definitions(tmp_path, seed):
    batch = started(write_day(tmp_path, seed))
    policy = random_legal(np.random.default_rng(seed))
    state = batch.state.model
    batch.step(np.array([batch.problem.noop_action]))

    for _ in range(25):
        obs = batch.observe()
        bins, expected = expected_columns(batch)
        for column, values in expected.items():
            np.testing.assert_allclose(obs.slots[0, bins, column], values, atol=1e-5, err_msg=columns.FEATURES[column])

        first_values = batch.instances[0].value[state.bin_task[0, bins]] / state.value_unit[0]
        np.testing.assert_allclose(obs.bins[0, bins, teams.TASK_VALUE], first_values, rtol=1e-6)
        batch.step(policy(batch))


@pytest.mark.parametrize(("view", "is_blind"), [(1, False), (2, True)])
def test_only_the_first_view_shows_the_horizon(tmp_path, view, is_blind):
    file = write_day(tmp_path, 0)
    short, long = (started(file, horizon=horizon, view=view) for horizon in (600, 60_000))
    policy = random_legal(np.random.default_rng(0))

    are_equal = []
    for _ in range(30):
        are_equal += [np.allclose(*arrays, atol=1e-6) for arrays in zip(short.observe(), long.observe(), strict=True)]
        actions = policy(short)
        short.step(actions)
        long.step(actions)

    assert all(are_equal) == is_blind


@pytest.mark.slow
def test_the_pretrained_agent_starves_no_order(tmp_path):
    for seed in range(2):
        write_day(tmp_path, seed, n_couriers=12, n_orders=300, minutes=720)

    rows = allocenv.evaluate("task", against="pretrained,matching", instances=tmp_path, progress=False).rows

    waits = {name: sum(row.metrics["longest_wait"] for row in rows if row.method == name) for name in METHODS}
    assert waits["pretrained"] <= 2 * waits["matching"]

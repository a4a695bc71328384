"""Rounds of many rows, and the genetic algorithm that finds what small rounds hold."""

import itertools
from functools import partial
from typing import NamedTuple

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.core.batch import Batch
from allocenv.problems.task.mission import build_mission
from allocenv.problems.task.problem import Task
from allocenv.problems.task.rules import travel_times
from allocenv.problems.task.solvers import genetic
from allocenv.problems.task.solvers.genetic import GeneticPolicy, evolve_assignment, prune_assignment
from allocenv.problems.task.solvers.rounds import RoundTracker, observe_rounds
from allocenv.problems.task.state import NO_TASK


class Situation(NamedTuple):
    """A round with F entities, O tasks and K abilities."""

    cost: np.ndarray  # [F, O]
    ability: np.ndarray  # [F, K]
    need: np.ndarray  # [O, K]
    value: np.ndarray  # [O]

    def net(self, assignment):
        """Value less cost of the tasks that are covered; other teams are not sent."""
        total = 0.0
        for o in range(len(self.need)):
            team = np.flatnonzero(np.array(assignment) == o)
            if len(team) and (self.ability[team].sum(axis=0) >= self.need[o]).all():
                total += self.value[o] - self.cost[team, o].sum()
        return total


def situation(cost, ability, need, value):
    cost = np.repeat(np.array(cost, float)[:, None], len(need), axis=1)
    return Situation(cost, np.array(ability), np.array(need), np.array(value, float))


def drawn(seed):
    rng = np.random.default_rng(seed)
    f, n, k = rng.integers(1, 6), rng.integers(1, 4), rng.integers(1, 3)
    return situation(
        rng.uniform(0.1, 3, f), rng.integers(0, 5, (f, k)), rng.integers(1, 6, (n, k)), rng.uniform(1, 9, n)
    )


def small(x, seed):
    """What a small population finds."""
    return evolve_assignment(*x, np.random.default_rng(seed), 40, 60)


def best(x):
    """Every assignment there is."""
    return max(map(x.net, itertools.product(range(-1, len(x.need)), repeat=len(x.cost))))


def test_the_trap_of_one_entity_wanted_twice():
    """Entity 2 serves either task alone (4), 0 and 1 one each together with nobody: 0 covers task 0 (need 2 0), so
    that 2 is left for task 1: 5 - 1 + 5 - 3 = 6."""
    x = situation([1, 9, 3], [[2, 0], [0, 1], [2, 2]], [[2, 0], [0, 2]], [5, 5])
    assert x.net(small(x, 0)) == pytest.approx(6.0)


@settings(max_examples=30)
@given(seed=st.integers(0, 2**20))
def test_no_assignment_earns_more_than_the_best_or_sends_a_team_that_does_not_cover(seed):
    x = drawn(seed)
    found = small(x, seed)
    np.testing.assert_array_equal(found, small(x, seed))
    assert -1e-9 <= x.net(found) <= best(x) + 1e-9
    for o in range(len(x.need)):
        team = np.flatnonzero(found == o)
        assert not len(team) or (x.ability[team].sum(axis=0) >= x.need[o]).all()


def test_it_finds_the_optimum_of_most_small_rounds():
    assert sum(abs(x.net(small(x, seed)) - best(x)) < 1e-9 for seed, x in enumerate(map(drawn, range(30)))) >= 27


def test_tidying_sends_the_dearest_spare_member_and_losing_teams_home():
    """Need 4 of abilities 2, 2, 4: the 4 (cost 5) can be spared; task 1 pays 1 and costs 2."""
    x = situation([1, 1, 5, 2], [[2], [2], [4], [3]], [[4], [3]], [9, 1])
    assert prune_assignment(*x, np.array([0, 0, 0, 1])).tolist() == [0, 0, NO_TASK, NO_TASK]


def test_a_policy_of_rounds_plays_legally(monkeypatch):
    """Two tasks of need 4 and one entity of 4: it serves both, one after the other."""
    mission = build_mission([1], [[4]], [5, 6], [[4], [4]], slots=2)
    batch = Batch(Task.on(mission, action="entity"), 1)
    batch.load([mission])
    monkeypatch.setattr(genetic, "evolve_assignment", partial(evolve_assignment, population=40, generations=60))
    policy = GeneticPolicy(np.random.default_rng(0))
    while not batch.state.model.is_over[0]:
        assert not batch.step(policy(batch)).illegal[0]
    assert -batch.costs()[0] == pytest.approx(9.0)


def check_row(rules, s, b, rounds):
    """A row of the rounds, entity by entity and slot by slot."""
    money, k = s.reward_scale[b], s.n_abilities[b]
    lacking = (s.alloc.capacity[b, :k] - s.alloc.used[b, :k]).clip(0)
    for t in range(s.phase.shape[1]):
        assert rounds.is_open[b, t] == (s.phase[b, t] == 1)
        if rounds.is_open[b, t]:
            assert rounds.value[b, t] * money == pytest.approx(
                s.slot_value[b, t] - s.team_cost[b, t], rel=1e-4, abs=1e-4
            )
    for i in range(s.cost.shape[1]):
        assert rounds.is_free[b, i] == (i < s.n_entities[b] and s.alloc.bin_of[b, i] < 0 and s.n_owned_tasks[b, i] == 0)
        if not rounds.is_free[b, i]:
            continue
        ability = s.alloc.demand[b, i, 0, :k]
        for t in np.flatnonzero(rounds.is_open[b]):
            offset = s.slot_xy[b, t] - s.xy[b, i]
            cost = s.cost[b, i] + 0.5 * (s.rate[b, i] + s.slot_rate[b, t]) * np.hypot(*offset)
            assert rounds.cost[b, i, t] * money == pytest.approx(cost, rel=1e-5)
            done = s.now[b] + travel_times(rules, offset) + s.task_work[b, s.slot_task[b, t]]
            helps = ((ability > 0) & (lacking[:, t] > 0)).any()
            assert rounds.can_serve[b, i, t] == (helps and done <= rules.horizon + 1e-9)


@pytest.mark.parametrize("preset", ["rbf", "material", "electric"])
def test_rows_say_what_their_states_say(preset):
    problem = Task(preset, n_entities=(5, 9), n_slots=(2, 3), n_tasks=6, action="entity")
    batch = Batch(problem, 4)
    batch.reset(0)
    decisions, rng = RoundTracker(batch), np.random.default_rng(0)
    for _ in range(40):
        rows, rounds = decisions.pending_rounds()
        chosen = np.where(
            rng.random(rounds.can_serve.shape[:2]) < 0.7, rng.integers(0, rounds.can_serve.shape[2]), NO_TASK
        )
        ok = np.take_along_axis(rounds.can_serve, chosen.clip(0)[..., None], axis=2)[..., 0]
        decisions.set_plans(rows, np.where(ok, chosen, NO_TASK))
        assert not (batch.step(decisions.actions()).illegal & ~batch.state.model.is_over).any()
        together = observe_rounds(batch, np.arange(batch.n))
        for b in range(batch.n):
            check_row(problem.rules, batch.state.model, b, together)


def test_a_round_is_asked_again_only_once_something_has_changed():
    """Nobody is sent; values do not fade before time 10, and waiting ends after a time of 1."""
    batch = Batch(Task("rbf", action="entity"), 1)
    decisions = RoundTracker(batch)
    for _ in range(2):  # the second episode starts as the first did, and is asked about all the same
        batch.reset(0)
        assert decisions.pending_rounds()[0].tolist() == [0]
        for _ in range(3):
            batch.step(decisions.actions())
            assert decisions.pending_rounds()[0].tolist() == []

"""The decision rounds of a batch, against its state read entity by entity and bin by bin."""

import numpy as np
import pytest

from allocenv.core.batch import Batch
from allocenv.problems.task.params import travel_times
from allocenv.problems.task.problem import TaskAllocation
from allocenv.problems.task.solvers.rounds import RoundTracker, observe_rounds
from allocenv.problems.task.state import EPSILON, NO_BIN, OPEN

SEND_PROBABILITY = 0.7


def check_tasks(state, row, rounds):
    np.testing.assert_array_equal(rounds.is_open[row], state.phase[row] == OPEN)

    for task_bin in np.flatnonzero(rounds.is_open[row]):
        value = state.bin_value[row, task_bin] - state.team_cost[row, task_bin]
        assert rounds.value[row, task_bin] * state.value_unit[row] == pytest.approx(value, rel=1e-4, abs=1e-4)


def check_entity(params, state, row, entity, rounds):
    exists = entity < state.n_entities[row]
    is_free = exists and state.alloc.bin_of[row, entity] < 0 and state.n_owned_tasks[row, entity] == 0
    assert rounds.is_free[row, entity] == is_free
    if not is_free:
        return

    for task_bin in np.flatnonzero(rounds.is_open[row]):
        offset = state.bin_xy[row, task_bin] - state.xy[row, entity]
        rate = (state.rate[row, entity] + state.bin_rate[row, task_bin]) / 2
        cost = state.cost[row, entity] + rate * np.hypot(*offset)
        assert rounds.cost[row, entity, task_bin] * state.value_unit[row] == pytest.approx(cost, rel=1e-5)

        is_lacking = state.alloc.capacity[row, :, task_bin] > state.alloc.used[row, :, task_bin]
        helps = state.alloc.demand[row, entity, 0, is_lacking].any()
        finish_time = (
            state.now[row] + travel_times(params, offset) + state.task_work[row, state.bin_task[row, task_bin]]
        )
        assert rounds.can_serve[row, entity, task_bin] == (helps and finish_time <= params.horizon + EPSILON)


def random_plans(rounds, rng):
    """Return plans that send some of the entities that can serve it to one random bin."""
    task_bin = rng.integers(rounds.can_serve.shape[2])
    is_sent = rounds.can_serve[:, :, task_bin] & (rng.random(rounds.is_free.shape) < SEND_PROBABILITY)
    return np.where(is_sent, task_bin, NO_BIN)


@pytest.mark.parametrize("preset", ["rbf", "material", "electric"])
def test_the_rounds_describe_the_state(preset):
    problem = TaskAllocation(preset, n_entities=(5, 9), n_slots=(2, 3), n_tasks=6, action="entity")
    batch = Batch(problem, 4)
    batch.reset(0)
    state = batch.state.model
    tracker = RoundTracker(batch)
    rng = np.random.default_rng(0)

    for _ in range(40):
        rows, pending_rounds = tracker.pending_rounds()
        tracker.set_plans(rows, random_plans(pending_rounds, rng))
        outcome = batch.step(tracker.actions())
        assert not (outcome.illegal & ~state.is_over).any()

        rounds = observe_rounds(batch, np.arange(batch.n))
        for row in range(batch.n):
            check_tasks(state, row, rounds)
            for entity in range(problem.shape.entities):
                check_entity(problem.model_params, state, row, entity, rounds)


def test_a_decision_is_due_again_only_when_something_has_changed():
    """No team is sent, and nothing decays within the three waits."""
    batch = Batch(TaskAllocation("rbf", action="entity"), 1)
    tracker = RoundTracker(batch)

    for _ in ("first episode", "second episode, which starts as the first did"):
        batch.reset(0)
        rows, _ = tracker.pending_rounds()
        assert rows.tolist() == [0]

        for _ in range(3):
            batch.step(tracker.actions())
            rows, _ = tracker.pending_rounds()
            assert rows.tolist() == []

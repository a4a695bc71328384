"""The source `varied`: usual days, and days with another horizon, speed, load and fleet."""

import numpy as np
import pytest

from allocenv import UserError
from allocenv.problems.task.problem import TaskAllocation


def days_of(**params):
    """Return the horizon, the speed, the tasks and the entities of each of 400 days."""
    problem = TaskAllocation(source="varied", **params)
    rng = np.random.default_rng(0)
    instances = [problem.sample_instance(rng) for _ in range(400)]

    assert all(day.n_tasks <= problem.shape.tasks and day.n_entities <= problem.shape.entities for day in instances)
    return np.array([(*_time(problem.params_of(day)), day.n_tasks, day.n_entities) for day in instances])


def _time(params):
    return params.horizon, params.speed


def test_most_days_are_usual_and_the_others_cover_the_stated_ranges():
    days = days_of()

    assert (days == [100, 1, 30, 60]).all(axis=1).mean() == pytest.approx(0.7, abs=0.06)
    assert days.min(axis=0) == pytest.approx([20, 0.3, 15, 30], rel=0.15)
    assert days.max(axis=0) == pytest.approx([150, 2, 60, 60], rel=0.15)


@pytest.mark.parametrize(("column", "name"), enumerate(["horizon", "speed", "n_tasks", "n_entities"]))
def test_a_given_parameter_does_not_vary_but_the_others_do(column, name):
    days = days_of(**{name: 40})

    assert set(days[:, column]) == {40}
    assert np.count_nonzero(np.ptp(days, axis=0)) == 3


def test_the_speed_stays_where_nothing_travels():
    assert set(days_of(preset="electric")[:, 1]) == {1}


def test_a_preset_with_one_instance_is_refused():
    with pytest.raises(UserError, match="almighty has only one instance"):
        days_of(preset="almighty")

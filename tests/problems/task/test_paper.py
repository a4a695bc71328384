"""The mode `paper` against a plain-Python twin of the published step, on invented constants of the published kind."""

import numpy as np
import pytest

from allocenv.core.batch import Batch
from allocenv.problems.task.paper import published
from allocenv.problems.task.paper.dynamics import empty_paper_state, published_reset, published_step
from allocenv.problems.task.problem import TaskAllocation
from allocenv.problems.task.solvers.heuristics import RULES, TeamPolicy
from allocenv.problems.task.state import CLOSED, NO_BIN
from tests.reference.task_paper_reference import N_SLOTS, ElectricTwin, GridTwin
from tests.support.task_rules import earned_by_rule, sample_instances

pytestmark = pytest.mark.slow

N_TASKS = 30
N_AREAS = 20
NEED_RANGES = ((10, 80),) * 3


@pytest.fixture
def presets(monkeypatch):
    """Constants within the ranges of the published ones, which take the place of the data file."""
    rng = np.random.default_rng(0)

    def table(n_rows, *column_ranges):
        return np.column_stack([rng.integers(low, high, n_rows, endpoint=True) for low, high in column_ranges])

    rbf = {
        "horizon": 100,
        "slots": N_SLOTS,
        "grid": 7,
        "agents": (table(60, (1, 8), (1, 16), (1, 16), (1, 16)) * [0.1, 1, 1, 1]).tolist(),
        "tasks": table(N_TASKS, (2, 15), *NEED_RANGES).astype(float).tolist(),
        "task_cells": table(N_TASKS, (0, 6), (0, 6)).tolist(),
    }
    material = {
        "horizon": 150,
        "slots": N_SLOTS,
        "agents": table(100, (1, 14), (1, 50), (1, 40), (3, 37), (0, 99), (0, 99)).tolist(),
        "tasks": table(N_TASKS, (20, 150), *NEED_RANGES, (0, 60), (0, 60)).astype(float).tolist(),
    }
    electric = {
        "horizon": 100,
        "slots": N_SLOTS,
        "areas": table(N_AREAS, (2, 10), (12, 80), (16, 74), (18, 98)).astype(float).tolist(),
        "convey_cost": (table(N_AREAS, (2, 5))[:, 0] / 100).tolist(),
        "request_order": [*range(N_AREAS), *rng.integers(N_AREAS, size=N_TASKS - N_AREAS).tolist()],
    }

    invented = {"rbf": rbf, "material": material, "electric": electric}
    monkeypatch.setattr(published, "read_presets", lambda: invented)
    return invented


def make_twin(presets, name):
    if name == "electric":
        return ElectricTwin(presets[name])
    return GridTwin(presets[name], is_material=name == "material")


def step_both(constants, state, twin, targets):
    """Step the kernel and the twin, check that they pay and end alike, and return the twin's step."""
    state.target[0] = targets
    published_step(constants, state, 0)
    step = twin.step(targets.tolist())

    assert state.reward[0] == pytest.approx(step.reward, abs=1e-12)
    assert state.value[0] == pytest.approx(step.value, abs=1e-12)
    assert state.done[0] == step.done
    return step


@pytest.mark.parametrize(("name", "steps_per_target"), [("rbf", 10), ("rbf", 3), ("material", 60), ("material", 12)])
def test_a_grid_step_is_the_published_one(presets, name, steps_per_target):
    constants = published.published_constants(name)
    state = empty_paper_state(1, constants, N_SLOTS)

    for seed in range(4):
        rng = np.random.default_rng(seed)
        published_reset(constants, state, 0)
        twin = make_twin(presets, name)
        steps = []

        while not steps or not steps[-1].done:
            if twin.time % steps_per_target == 0:
                targets = rng.integers(NO_BIN, N_SLOTS, len(twin.entities))
            steps.append(step_both(constants, state, twin, targets))

            assert state.position[0].tolist() == twin.positions
            np.testing.assert_array_equal(state.demand[0], twin.tasks)

        assert any(step.value > 0 for step in steps)


def test_an_electric_step_is_the_published_one(presets):
    constants = published.published_constants("electric")
    state = empty_paper_state(1, constants, N_SLOTS)

    for seed in range(6):
        rng = np.random.default_rng(seed)
        published_reset(constants, state, 0)
        twin = make_twin(presets, "electric")
        done = False

        while not done:
            done = step_both(constants, state, twin, rng.integers(NO_BIN, N_SLOTS, N_AREAS)).done

            assert state.is_idle[0].tolist() == twin.is_idle
            np.testing.assert_allclose(state.demand[0], twin.tasks)


@pytest.mark.parametrize("preset", ["rbf", "material", "electric"])
def test_the_teams_of_the_model_earn_what_the_published_step_pays(presets, preset):
    problem = TaskAllocation(preset=preset, mode="paper", period=1.0)
    batch = Batch(problem, 1)
    batch.reset(seed=0)
    state = batch.state.model
    policy = TeamPolicy(RULES["greedy"], np.random.default_rng(0))
    twin = make_twin(presets, preset)
    twin_net_value = 0.0

    while not state.is_over[0]:
        action = policy(batch)

        # Whenever the rule waits, the twin takes a step with the teams that have left.
        if tuple(action[0]) == problem.noop_action:
            slots = state.alloc.bin_of[0]
            has_left = (slots != NO_BIN) & (state.phase[0, slots] == CLOSED)
            twin_net_value += twin.step(np.where(has_left, slots, NO_BIN).tolist()).reward

        batch.step(action)
        problem.check(batch.state, 0)
        assert state.net_value[0] == pytest.approx(twin_net_value, abs=1e-9)

    assert twin_net_value > 20


@pytest.mark.data
def test_the_rules_reach_their_known_levels_on_the_published_rbf():
    """With another team builder, on the authors' own code, the three rules earn 27.7, 56.9 and 68.0."""
    problem = TaskAllocation(preset="rbf", mode="paper")
    instances = sample_instances(problem, 1)

    assert earned_by_rule(problem, instances * 8, RULES["random_teams"]).mean() == pytest.approx(27.7, abs=4)
    assert earned_by_rule(problem, instances, RULES["greedy"])[0] == pytest.approx(56.9, abs=3)
    assert earned_by_rule(problem, instances, RULES["patience"])[0] > 62


@pytest.mark.usefixtures("presets")
@pytest.mark.parametrize(
    ("params", "message"), [({"horizon": 50.0}, "without horizon"), ({"source": "day.json"}, "source 'published'")]
)
def test_the_mode_paper_takes_no_other_rules(params, message):
    with pytest.raises(ValueError, match=message):
        TaskAllocation(mode="paper", **params)

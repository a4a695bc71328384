"""Planning with the network returns the best prefix, is never worse than the warm start, and ends on time."""

import numpy as np
import pytest

from allocenv.agents.two_stage import TwoStagePolicy, TwoStageSolver
from allocenv.agents.two_stage.solver import BATCH_ROWS, best_trajectory
from allocenv.core.batch import Batch
from allocenv.core.solving.replay import replay
from allocenv.core.solving.rollout import rollout
from allocenv.core.solving.solver import Solution, SolverOptions, never


@pytest.fixture
def network(network):
    """The network, compiled for decoding."""
    return network.for_decoding()


@pytest.fixture
def instance(problem):
    return problem.sample_instance(np.random.default_rng(5))


@pytest.fixture
def stepped_slots(monkeypatch):
    """A list that receives the slots [B] of every step of any batch."""
    history = []
    step = Batch.step

    def recording_step(batch, actions):
        history.append(actions[:, 0].copy())
        return step(batch, actions)

    monkeypatch.setattr(Batch, "step", recording_step)
    return history


def options(seconds=60, seed=0, **fields):
    return SolverOptions(seconds, np.random.default_rng(seed), **fields)


@pytest.mark.parametrize("seed", range(4))
def test_a_trajectory_is_cut_at_its_best_step(problem, network, seed):
    instance = problem.sample_instance(np.random.default_rng(seed))
    (episode,) = rollout(problem, [instance], TwoStagePolicy(network))
    costs = replay(problem, instance, episode.actions).costs

    trajectory = best_trajectory(network, problem, instance, n_rows=1, rng=None, stop=never)

    assert trajectory.objective == costs.min()
    assert np.array_equal(trajectory.actions, episode.actions[: costs.argmin()])


def test_no_item_is_moved_twice(problem, instance, network, stepped_slots):
    stop_slot, _ = problem.noop_action

    best_trajectory(network, problem, instance, n_rows=8, rng=np.random.default_rng(0), stop=never)

    assert len(stepped_slots) == problem.max_steps
    for slots in np.array(stepped_slots).T:
        moved_items = slots[slots != stop_slot].tolist()
        assert len(set(moved_items)) == len(moved_items)


def test_the_plan_reaches_the_objective_that_it_states(problem, instance, network):
    solution = TwoStageSolver(network, trajectories=25)(problem, instance, options())

    replayed = replay(problem, instance, solution.actions)
    assert not replayed.illegal.any()
    assert replayed.costs[-1] == solution.objective <= replayed.costs[0]
    assert solution.found_by == "two_stage"


@pytest.mark.slow
def test_more_trajectories_are_never_worse_and_sometimes_better(problem, network):
    solvers = [TwoStageSolver(network, trajectories) for trajectories in (1, 5, 49)]
    instances = [problem.sample_instance(np.random.default_rng(seed)) for seed in range(12)]

    greedy, best_of_5, best_of_49 = np.array(
        [[solver(problem, instance, options()).objective for instance in instances] for solver in solvers]
    )

    assert (best_of_5 <= greedy).all()
    assert (best_of_49 <= greedy).all()
    assert best_of_49.sum() < greedy.sum()


def test_the_same_seed_gives_the_same_plan(problem, instance, network):
    first = TwoStageSolver(network, trajectories=49)(problem, instance, options(seed=3))
    second = TwoStageSolver(network, trajectories=49)(problem, instance, options(seed=3))

    assert np.array_equal(first.actions, second.actions)


def test_the_plan_is_never_worse_than_the_warm_start(problem, instance, network):
    solver = TwoStageSolver(network, trajectories=5)
    unbeatable = Solution(np.zeros((0, 2), np.int32), -1.0, found_by="another")
    poor = Solution(np.zeros((0, 2), np.int32), 2.0, found_by="another")

    assert solver(problem, instance, options(start=unbeatable)) is unbeatable
    assert solver(problem, instance, options(start=poor)).found_by == "two_stage"


def test_sampling_ends_at_the_limit_of_the_counted_clock(problem, instance, network):
    solution = TwoStageSolver(network)(problem, instance, options(seconds=0.2))
    assert 0.2 <= solution.seconds < 0.3


def test_slow_steps_leave_time_for_fewer_of_them(problem, instance, network, stepped_slots, monkeypatch):
    step_seconds = 0.01
    monkeypatch.setattr(type(problem), "step_seconds", lambda problem, instance: step_seconds)

    TwoStageSolver(network)(problem, instance, options(seconds=2.0))

    n_row_steps = sum(map(len, stepped_slots))
    assert n_row_steps == pytest.approx(2.0 / step_seconds, abs=BATCH_ROWS + 3)


def test_a_short_time_limit_gives_a_smaller_batch_that_ends(problem, instance, network, stepped_slots):
    episode_seconds = TwoStageSolver(network, trajectories=1)(problem, instance, options()).seconds
    stepped_slots.clear()

    TwoStageSolver(network)(problem, instance, options(seconds=4.5 * episode_seconds))

    second_batch = list(map(len, stepped_slots[problem.max_steps : 2 * problem.max_steps]))
    assert second_batch in ([3] * problem.max_steps, [4] * problem.max_steps)


@pytest.mark.parametrize("n_steps", [0, 3, 20])
def test_the_solver_takes_no_further_step_once_it_is_stopped(problem, instance, network, stepped_slots, n_steps):
    solution = TwoStageSolver(network)(problem, instance, options(stop=lambda: len(stepped_slots) >= n_steps))

    assert len(stepped_slots) == n_steps
    assert replay(problem, instance, solution.actions).costs[-1] == solution.objective

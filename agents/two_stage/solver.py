"""Planning with a two-stage network: take the best of many trajectories."""

from collections.abc import Callable
from functools import partial
from typing import NamedTuple

import numpy as np

from allocenv.agents.two_stage.decoding import AnyDecodable, GraphDecodable, TwoStagePolicy
from allocenv.core import Instance, IntArray, Problem
from allocenv.core.batch import Batch
from allocenv.core.solving import clock
from allocenv.core.solving.solver import Solution, SolverOptions

# The cost of one decoding step, as charged to the counted clock in addition to `Problem.step_seconds`
SECONDS_PER_STEP = 3e-4
SECONDS_PER_ROW = 3e-5
SECONDS_PER_SLOT = 2.8e-7  # in each row
SECONDS_PER_PLACEMENT = 3e-8

BATCH_ROWS = 24  # parallel trajectories: enough to share the cost of a step, few enough for the CPU caches
MIN_BATCH_ROWS = 2  # the first row is greedy


class Trajectory(NamedTuple):
    """The best prefix of a decoded episode."""

    objective: float  # infinite if no prefix is a valid plan
    actions: IntArray  # [n, 2]


class TwoStageSolver:
    """A solver that decodes greedily once, then samples until the time is up or `trajectories` have been tried."""

    def __init__(
        self, network: AnyDecodable, trajectories: int | None = None, name: str = "two_stage", temperature: float = 1.0
    ) -> None:
        self.network = network
        self.trajectories = trajectories
        self.name = name
        self.temperature = temperature

    def __call__(self, problem: Problem, instance: Instance, options: SolverOptions) -> Solution:
        start_time = clock.tick()
        seconds_per_row = row_seconds(self.network, problem, instance)

        def should_stop(n_rows: int = 1, must_finish: bool = False) -> bool:
            elapsed = clock.charge(SECONDS_PER_STEP + seconds_per_row * n_rows) - start_time
            return options.stop() or (elapsed >= options.seconds and not must_finish)

        # As in `PolicySolver`, a partial plan may be invalid. And the best of many episodes needs at least a whole one.
        must_finish = clock.is_counted() and (not problem.may_stop or self.trajectories is None)
        best = best_trajectory(self.network, problem, instance, 1, None, partial(should_stop, 1, must_finish))
        episode_seconds = max(clock.tick() - start_time, SECONDS_PER_STEP)

        n_tried = 1
        while not should_stop() and (self.trajectories is None or n_tried < self.trajectories):
            # A batch that is cut off finishes no episode, so it gets only as many rows as surely end in time.
            seconds_left = options.seconds - (clock.tick() - start_time)
            n_rows = int(np.clip(seconds_left / episode_seconds, MIN_BATCH_ROWS, BATCH_ROWS))
            if self.trajectories is not None:
                n_rows = min(n_rows, self.trajectories - n_tried + 1)

            stop = partial(should_stop, n_rows)
            candidate = best_trajectory(self.network, problem, instance, n_rows, options.rng, stop, self.temperature)
            if candidate.objective < best.objective:
                best = candidate
            n_tried += n_rows - 1  # the first row repeats the greedy episode

        if options.start is not None and options.start.objective <= best.objective:
            return options.start
        return Solution(best.actions, best.objective, found_by=self.name, seconds=clock.tick() - start_time)


def row_seconds(network: AnyDecodable, problem: Problem, instance: Instance) -> float:
    """Return about how long one step of one trajectory takes. A graph network charges its own share itself."""
    if isinstance(network, GraphDecodable):
        return problem.step_seconds(instance)

    sizes = problem.sizes
    network_seconds = SECONDS_PER_ROW + SECONDS_PER_SLOT * sizes.slots + SECONDS_PER_PLACEMENT * sizes.placements
    return network_seconds + problem.step_seconds(instance)


def best_trajectory(
    network: AnyDecodable,
    problem: Problem,
    instance: Instance,
    n_rows: int,
    rng: np.random.Generator | None,
    stop: Callable[[], bool],
    temperature: float = 1.0,
) -> Trajectory:
    """Decode several trajectories in one batch, and return the prefix that reaches the lowest objective.

    If a plan may not stop early, only finished episodes count.

    Args:
        network: the network that scores the actions.
        problem: the problem, sized to fit the instance.
        instance: the instance to solve.
        n_rows: the number of trajectories. The first is greedy.
        rng: the generator for sampling the other trajectories; with None they are greedy too.
        stop: a function called before each step. Decoding ends once it returns True.
        temperature: the softmax temperature for sampling.
    """
    batch = Batch(problem, n_rows)
    batch.load_copies(instance)
    policy = TwoStagePolicy(network, rng, temperature=temperature)

    cost_history = [np.where(problem.may_stop, batch.costs(), np.inf)]
    action_history = []
    has_ended = np.zeros(n_rows, np.bool_)

    while not has_ended.all() and not stop():
        actions = policy(batch)
        actions[has_ended] = problem.noop_action
        outcome = batch.step(actions)

        is_valid_plan = ~(has_ended | outcome.illegal) & (outcome.terminated | problem.may_stop)
        cost_history.append(np.where(is_valid_plan, batch.costs(), np.inf))
        action_history.append(actions)
        has_ended |= outcome.terminated | outcome.truncated | outcome.illegal

    costs = np.array(cost_history)  # [steps + 1, n_rows]
    length, row = np.unravel_index(int(costs.argmin()), costs.shape)
    all_actions = np.array(action_history, np.int32).reshape(len(action_history), n_rows, 2)
    return Trajectory(float(costs[length, row]), all_actions[:length, row])

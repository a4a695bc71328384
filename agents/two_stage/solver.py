"""Planning with a two-stage network: the best of many trajectories, or the start of a search."""

from collections.abc import Callable
from functools import partial

import numpy as np

from allocenv.agents.two_stage.decoding import Decodable, TwoStagePolicy
from allocenv.core import Array, Instance, IntArray, Problem
from allocenv.core.batch import Batch
from allocenv.core.clock import is_counted, perf_counter
from allocenv.core.solver import Solution, Solver, SolverOptions

STEP_SECONDS, ROW_SECONDS = 4e-4, 4e-4  # of decoding per step and per row, between two checks of the clock
ROWS = 24  # parallel trajectories: enough to share the cost of a step, few enough for the CPU caches


class TwoStageSolver:
    """Solver that decodes until the time is up or `trajectories` have been tried."""

    def __init__(self, network: Decodable, trajectories: int | None = None, name: str = "two_stage") -> None:
        self.network, self.trajectories, self.name = network, trajectories, name

    def __call__(self, problem: Problem, instance: Instance, options: SolverOptions) -> Solution:
        began = perf_counter()

        def over(rows: int = 1) -> bool:
            return options.stop() or perf_counter(STEP_SECONDS + ROW_SECONDS * rows) - began >= options.seconds

        must_finish = is_counted() and not problem.may_stop  # as `PolicySolver`: part of an episode would be no plan
        best = trajectory(self.network, problem, instance, 1, None, options.stop if must_finish else over)
        tried = 1
        while not over() and (self.trajectories is None or tried < self.trajectories):
            rows = ROWS if self.trajectories is None else min(ROWS, self.trajectories - tried)
            found = trajectory(self.network, problem, instance, rows, options.rng, partial(over, rows))
            best = min(best, found, key=lambda pair: pair[0])
            tried += rows
        if options.start is not None and options.start.objective <= best[0]:
            return options.start
        return Solution(best[1], best[0], found_by=self.name, seconds=perf_counter() - began)


class GuidedSolver:
    """Search that starts from the network's greedy trajectory."""

    def __init__(self, network: Decodable, search: Solver, name: str = "two_stage_guided") -> None:
        self.first, self.search = TwoStageSolver(network, 1, name), search

    def __call__(self, problem: Problem, instance: Instance, options: SolverOptions) -> Solution:
        began = perf_counter()
        guess = self.first(problem, instance, options)
        left = options.seconds - (perf_counter() - began)
        return self.search(problem, instance, options._replace(seconds=left, start=guess)) if left > 0 else guess


def trajectory(
    network: Decodable,
    problem: Problem,
    instance: Instance,
    rows: int,
    rng: np.random.Generator | None,
    over: Callable[[], bool],
) -> tuple[float, IntArray]:
    """Decode `rows` trajectories in parallel; return the lowest objective reached and the actions up to it.

    If a plan may stop and slots persist, no item is acted on twice: the choice depends only on the state and would go
    in circles. If it may not stop, only finished episodes count; the objective is infinite if there is none.
    """
    batch = Batch(problem, rows)
    batch.load([instance] * rows)
    policy = TwoStagePolicy(network, rng)
    done = np.zeros((rows, problem.sizes.slots), np.bool_)  # acted on
    if problem.slots_persist and problem.may_stop:
        policy.barred = done
    costs, actions = [np.where(problem.may_stop, batch.costs(), np.inf)], []
    ended = np.zeros(rows, np.bool_)
    while not ended.all() and not over():
        chosen = policy(batch)
        chosen[ended] = problem.noop_action
        outcome = batch.step(chosen)
        is_plan = ~(ended | outcome.illegal) & (outcome.terminated | problem.may_stop)
        ended |= outcome.terminated | outcome.truncated | outcome.illegal
        done[np.arange(rows), chosen[:, 0]] = True
        done[:, problem.noop_action[0]] = False
        actions.append(chosen)
        costs.append(np.where(is_plan, batch.costs(), np.inf))
    table: Array = np.array(costs)  # [steps + 1, rows]
    length, row = np.unravel_index(int(table.argmin()), table.shape)
    taken = np.array(actions, np.int32).reshape(len(actions), rows, 2)[:length, row]
    return float(table[length, row]), taken

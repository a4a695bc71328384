"""The solver `oracle_search`, which optimises the parameters of a rule for one mission whose arrivals it knows.

The rule is COST_LIMIT from `heuristics.py`, which sends a team if it is within its task's cost limit.

1. A grid search tries settings that determine the limits in the same way as the patience rule.
2. The cross-entropy method refines the best setting. A candidate, [M + Q], holds the log multipliers of each entity's
   price and each task's limit. Candidates are evaluated by running whole episodes, one per row.

Source: Rubinstein, "The cross-entropy method for combinatorial and continuous optimization", 1999.
"""

import itertools
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from allocenv.core import Array
from allocenv.core.arrays import copy_arrays, load_arrays
from allocenv.core.batch import Batch
from allocenv.core.clock import perf_counter
from allocenv.core.rollout import Rollout, rollout
from allocenv.core.solver import Solution, SolverOptions
from allocenv.problems.task.bounds import upper_bound
from allocenv.problems.task.mission import Mission
from allocenv.problems.task.problem import Task
from allocenv.problems.task.rules import NO_TRAVEL, Rules
from allocenv.problems.task.solvers.heuristics import COST_LIMIT, Rule, RuleParams, TeamPolicy
from allocenv.problems.task.state import State
from allocenv.problems.task.teams.cover import initial_cover_costs

POPULATION = 128
N_ELITE = POPULATION // 8
INITIAL_STD = 0.3
STD_FLOOR_FRACTION = 0.1  # the initial floor relative to INITIAL_STD; it falls to 0 as time runs out
PREVIOUS_WEIGHT = 0.3  # the weight of the previous distribution in each update
ELITE_WEIGHT = 0.7

SEARCH_FRACTION = 0.85  # the search's part of the time limit; the rest is for replaying the best candidate
SECONDS_PER_STEP = 1e-3  # for the counted clock: one step of the whole population, on average

# The grid of settings; see `Rule` for their meaning.
IGNORE_TRAVEL = 1e6  # a time offset so large that travel times do not matter
TOLERANCES = (0.05, 0.1, 0.15, 0.2, 0.25, 0.3, 0.4, 0.6, 1.0, 3.0)
TRAVEL_WEIGHTS = (0.0, 0.03, 0.1, 0.3)
TIME_OFFSETS = (IGNORE_TRAVEL, 20.0, 5.0)
TOLERANCE_FACTOR_WITH_TRAVEL = 3.0  # the limit then has to cover the price of travel too


class Setting(NamedTuple):
    """A point of the grid."""

    tolerance: float
    travel_weight: float = 0.0
    time_offset: float = IGNORE_TRAVEL

    def cost_limits(self, cover_costs: Array, values: Array) -> Array:
        """Return the cost limit of each task, [Q], given its cover cost and value; 0 if it cannot be covered."""
        if self.travel_weight > 0:
            limits = np.minimum(values, (1.0 + TOLERANCE_FACTOR_WITH_TRAVEL * self.tolerance) * cover_costs)
        else:
            limits = (1.0 + self.tolerance) * cover_costs
        return np.where(np.isfinite(cover_costs), limits, 0.0)


def search(problem: Task, instance: Mission, options: SolverOptions, max_episodes: int | None = None) -> Solution:
    """Return the best plan found, with a bound.

    The result is at least as good as `options.start` or, if there is none, as the best grid setting. `max_episodes`
    replaces the time limit, which makes the result independent of the machine's speed.
    """
    start_time = perf_counter()
    time_limit = SEARCH_FRACTION * options.seconds
    bound = -upper_bound(problem.rules, instance)

    def should_stop() -> bool:
        if options.stop():
            return True
        return max_episodes is None and perf_counter(SECONDS_PER_STEP) - start_time > time_limit

    evaluator = _Evaluator(problem, instance, should_stop)
    n_parameters = instance.n_entities + instance.n_tasks
    grid = _grid(problem.rules)
    grid_costs = evaluator.costs(grid, np.zeros((POPULATION, n_parameters)), must_finish=options.start is None)
    setting = grid[int(np.argmin(grid_costs))]

    optimiser = CrossEntropy(n_parameters, np.random.default_rng(options.draw_seed()))
    while not should_stop():
        if max_episodes is None:
            progress = (perf_counter() - start_time) / time_limit
        else:
            progress = evaluator.n_episodes / max_episodes
        if progress >= 1.0:
            break

        candidates = optimiser.ask()
        optimiser.tell(candidates, evaluator.costs([setting] * POPULATION, candidates), 1.0 - progress)

    has_improved = optimiser.best_cost < grid_costs.min()
    episode = evaluator.replay(setting, optimiser.best if has_improved else np.zeros(n_parameters))
    if options.start is not None and options.start.objective <= episode.cost:
        return replace(options.start, bound=bound)
    return Solution(episode.actions, episode.cost, bound, "oracle_search", perf_counter() - start_time)


def _grid(rules: Rules) -> list[Setting]:
    if rules.metric == NO_TRAVEL:
        return [Setting(tolerance) for tolerance in TOLERANCES]
    return [Setting(*values) for values in itertools.product(TOLERANCES, TRAVEL_WEIGHTS, TIME_OFFSETS)]


class CrossEntropy:
    """The cross-entropy method, with an independent normal distribution for each parameter. The mean starts at 0."""

    def __init__(self, n_parameters: int, rng: np.random.Generator) -> None:
        self.rng = rng
        self.mean: Array = np.zeros(n_parameters)
        self.std: Array = np.full(n_parameters, INITIAL_STD)
        self.best: Array = np.zeros(n_parameters)
        self.best_cost = np.inf

    def ask(self) -> Array:
        """Return new candidates, [POPULATION, n]. The first is the best so far."""
        candidates: Array = self.mean + self.std * self.rng.normal(size=(POPULATION, len(self.mean)))
        candidates[0] = self.best
        return candidates

    def tell(self, candidates: Array, costs: Array, time_left: float) -> None:
        """Refit the distribution to the lowest-cost candidates. `time_left` falls from 1 to 0 over the search."""
        order = np.argsort(costs)
        if costs[order[0]] < self.best_cost:
            self.best_cost = float(costs[order[0]])
            self.best = candidates[order[0]].copy()

        elite = candidates[order[:N_ELITE]]
        self.mean = PREVIOUS_WEIGHT * self.mean + ELITE_WEIGHT * elite.mean(axis=0)
        std = PREVIOUS_WEIGHT * self.std + ELITE_WEIGHT * elite.std(axis=0)
        self.std = np.maximum(std, STD_FLOOR_FRACTION * INITIAL_STD * time_left)


class _Evaluator:
    """Runs candidates on one mission, one per row. All arrays are allocated once."""

    def __init__(self, problem: Task, mission: Mission, should_stop: Callable[[], bool]) -> None:
        self.problem = problem
        self.mission = mission
        self.should_stop = should_stop
        self.cover_costs = initial_cover_costs(mission)
        self.n_episodes = 0

        self.batch = Batch(problem, POPULATION)
        self.batch.load([mission] * POPULATION)
        self.initial_state = copy_arrays(self.batch.state)
        self.params = RuleParams.from_rule(Rule(COST_LIMIT), self.batch.state.model)
        self.policy = TeamPolicy(self.params, np.random.default_rng(0))

    def costs(self, settings: Sequence[Setting], candidates: Array, must_finish: bool = False) -> Array:
        """Return the cost of each setting, paired with its row of `candidates` [POPULATION, M + Q].

        There may be fewer settings than rows. If time runs out, the costs are infinite, unless `must_finish` is set.
        """
        padding = [settings[0]] * (POPULATION - len(settings))
        self._write_params(self.params, [*settings, *padding], candidates)
        load_arrays(self.batch.state, self.initial_state)
        self.policy.restart()

        state: State = self.batch.state.model
        while not (state.is_over | (state.steps_left <= 0)).all():
            if self.should_stop() and not must_finish:
                return np.full(len(settings), np.inf)
            self.batch.step(self.policy(self.batch))

        self.n_episodes += POPULATION
        return self.batch.costs()[: len(settings)]

    def replay(self, setting: Setting, candidate: Array) -> Rollout:
        """Run one candidate [M + Q] to the end, and record its actions."""
        params = RuleParams.from_rule(Rule(COST_LIMIT), self.problem.allocate_state(1).model)
        self._write_params(params, [setting], candidate[None])
        return rollout(self.problem, [self.mission], TeamPolicy(params, np.random.default_rng(0)))[0]

    def _write_params(self, params: RuleParams, settings: Sequence[Setting], candidates: Array) -> None:
        n_entities = self.mission.n_entities
        limits_by_setting = {
            setting: setting.cost_limits(self.cover_costs, self.mission.value) for setting in set(settings)
        }
        limits = np.array([limits_by_setting[setting] for setting in settings])

        params.price_factor[:, :n_entities] = np.exp(candidates[:, :n_entities])
        params.cost_limit[:, : self.mission.n_tasks] = limits * np.exp(candidates[:, n_entities:])
        params.travel_weight[:] = [setting.travel_weight for setting in settings]
        params.time_offset[:] = [setting.time_offset for setting in settings]

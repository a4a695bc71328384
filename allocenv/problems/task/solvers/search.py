"""Solvers that know the arrivals of a mission: a bound and a search over rules.

`oracle_bound` covers every task at full value and least cost by the free fleet, in fractions of entities (`cover.py`;
83.7 on the published RBF instance). If needs shrink with the value, a task may earn more after it has decayed by a
factor f. Its net value v f - cover(f need) is concave in f, so the slope at f = 1 shows whether it does.

`oracle_search` optimises the parameters of a rule. A candidate is a cost limit for each task and a price factor for
each entity, as logarithms: the parameters of the rule LIMIT, which sends teams within their task's limit. With equal
factors this is the patience rule. Each candidate is evaluated by playing the whole episode, with one candidate per row.
The cross-entropy method optimises them (Rubinstein, "The cross-entropy method for combinatorial and continuous
optimization", 1999).
"""

from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np

from allocenv.core import Array
from allocenv.core.arrays import copy_arrays, load_arrays
from allocenv.core.batch import Batch
from allocenv.core.clock import perf_counter
from allocenv.core.rollout import rollout
from allocenv.core.solver import Solution, SolverOptions
from allocenv.problems.task.cover import Workspace, cover_cost, workspace
from allocenv.problems.task.mission import NONE, PAPER_ELECTRIC, Mission, Rules
from allocenv.problems.task.model import State
from allocenv.problems.task.solvers.teams import LIMIT, Numbers, Rule, TeamPolicy

if TYPE_CHECKING:
    from allocenv.problems.task.problem import Task

STEP = 1e-4  # decrease of the factor for estimating the slope
FACTORS = np.linspace(0.0, 1.0, 201)  # grid on which the best factor is searched if the slope is negative


def upper_bound(problem: "Task", mission: Mission) -> float:
    """Return an upper bound on value minus cost of the mission; inf if unknown (makespan, paper electric)."""
    if problem.rules.makespan or problem.rules.stepping == PAPER_ELECTRIC:
        return np.inf
    return float(task_bounds(problem, mission).sum())


def task_bounds(problem: "Task", mission: Mission) -> Array:
    """Return an upper bound on the net value of each task: [Q]."""
    work = workspace(1, mission.n_entities, mission.n_abilities)
    shrinks = problem.rules.decay_needs and problem.rules.decay < 1.0
    found = np.zeros(mission.n_tasks)
    for q, value in enumerate(mission.value.tolist()):
        # entities that travel can come near at no cost
        cost = start_costs(mission, q) if problem.rules.metric == NONE else _without_owner(mission, q, mission.cost)
        found[q] = value - cover_at(work, mission, q, cost)
        if not shrinks:
            continue
        later = value * (1.0 - STEP) - cover_at(work, mission, q, cost, 1.0 - STEP)
        if later > found[q] or not np.isfinite(found[q]):  # an impossible task may become possible later
            covers = np.array([cover_at(work, mission, q, cost, f) for f in FACTORS])
            # between two grid points: the value at the higher factor, the cost at the lower one
            found[q] = (FACTORS[1:] * value - covers[:-1]).max()
    return np.maximum(found, 0.0)


def start_costs(mission: Mission, q: int) -> Array:
    """Return the cost of each entity for task q from its start position: [M]; inf for the owner of the task."""
    straight = np.sqrt(((mission.task_xy[q] - mission.xy) ** 2).sum(axis=1))
    return _without_owner(mission, q, mission.cost + 0.5 * (mission.rate + mission.task_rate[q]) * straight)


def _without_owner(mission: Mission, q: int, cost: Array) -> Array:
    return np.where(np.arange(mission.n_entities) == mission.owner[q], np.inf, cost)


def cover_at(work: Workspace, mission: Mission, q: int, cost: Array, factor: float = 1.0) -> float:
    """Return the least cost of covering the share `factor` of the need of task q; inf if impossible."""
    needed, able = np.flatnonzero(mission.need[q]), np.flatnonzero(np.isfinite(cost))
    if factor == 0.0 or not len(able):
        return 0.0 if factor == 0.0 else np.inf
    work.cost[0, : len(able)] = cost[able]
    work.ability[0, : len(able), : len(needed)] = mission.ability[able][:, needed] / (factor * mission.need[q, needed])
    return float(cover_cost(work, 0, len(able), len(needed)))


ROWS = 128
STEP_SECONDS = 1e-3  # of one step with that many candidates, mean over an episode
SPREAD = 0.3  # initial standard deviation of the logarithms
PATIENCES = (0.05, 0.1, 0.15, 0.2, 0.25, 0.3, 0.4, 0.6, 1.0, 3.0)
HASTES = (0.0, 0.03, 0.1, 0.3)  # in units of an entity's mean cost
TAUS = (1e6, 20.0, 5.0)
SHARE = 0.85  # share of the time limit; the rest is for replaying the best candidate


class Setting(NamedTuple):
    """Heuristic setting of the rule, from which its limits are computed."""

    patience: float
    haste: float = 0.0
    tau: float = 1e6


def settings(rules: Rules) -> list[Setting]:
    """Return the heuristic settings to try; they vary the weight of travel only if entities travel."""
    if rules.metric == NONE:
        return [Setting(d) for d in PATIENCES]
    return [Setting(d, haste, tau) for d in PATIENCES for haste in HASTES for tau in TAUS]


def cover_costs(mission: Mission) -> Array:
    """Return the least cost of covering each task with all entities free at their start: [Q]; inf if impossible.

    This is not a bound if costs depend on positions (`rate`) and entities travel; see `task_bounds`.
    """
    work = workspace(1, mission.n_entities, mission.n_abilities)
    return np.array([cover_at(work, mission, q, start_costs(mission, q)) for q in range(mission.n_tasks)])


def limits(cover: Array, value: Array, setting: Setting) -> Array:
    """Return the cost limit for the team of each task: [Q]."""
    if setting.haste > 0:  # travel counts as cost, so the value caps the limit
        return np.where(np.isfinite(cover), np.minimum(value, (1.0 + 3.0 * setting.patience) * cover), 0.0)
    return np.where(np.isfinite(cover), (1.0 + setting.patience) * cover, 0.0)


class CrossEntropy:
    """Cross-entropy method: one normal distribution per parameter, fitted to the best eighth of the candidates."""

    def __init__(self, n: int, rng: np.random.Generator) -> None:
        self.rng, self.mean, self.deviation = rng, np.zeros(n), np.full(n, SPREAD)
        self.best, self.lowest = np.zeros(n), np.inf

    def ask(self) -> Array:
        """Return candidates [ROWS, n]; their mean is 0 at the start."""
        drawn = self.mean + self.deviation * self.rng.normal(size=(ROWS, len(self.mean)))
        drawn[0] = self.best
        return np.asarray(drawn)

    def tell(self, candidates: Array, objectives: Array, left: float) -> None:
        """Update the distributions from the candidates' objectives [ROWS]; `left` is the share of time remaining."""
        order = np.argsort(objectives)
        if objectives[order[0]] < self.lowest:
            self.lowest, self.best = float(objectives[order[0]]), candidates[order[0]].copy()
        elite = candidates[order[: ROWS // 8]]
        self.mean = 0.3 * self.mean + 0.7 * elite.mean(axis=0)
        self.deviation = np.maximum(0.3 * self.deviation + 0.7 * elite.std(axis=0), 0.1 * SPREAD * left)


class _Rollouts:
    """Evaluator for candidates of one mission, one per row; all arrays are allocated once."""

    def __init__(self, problem: "Task", mission: Mission, late: Callable[[], bool]) -> None:
        self.problem, self.mission, self.late = problem, mission, late
        self.batch = Batch(problem, ROWS)
        self.batch.load([mission] * ROWS)
        self.start = copy_arrays(self.batch.state)
        self.cover = cover_costs(mission)
        m, q = problem.shape.entities, problem.shape.tasks
        self.numbers = Numbers(np.ones((ROWS, m)), np.zeros((ROWS, q)), np.zeros(ROWS), np.zeros(ROWS))
        self.act = _policy(self.numbers)
        self.episodes = 0

    def play(self, chosen: list[Setting], candidates: Array | None = None, finish: bool = False) -> Array:
        """Return the objectives of at most ROWS settings, each with its candidate [M + Q].

        Without candidates all are 0. If time runs out first, the objectives are infinite, unless `finish` is set.
        """
        m, n = self.mission.n_entities, len(chosen)
        found = np.zeros((ROWS, m + self.mission.n_tasks)) if candidates is None else candidates
        chosen = [*chosen, *([chosen[0]] * (ROWS - n))]
        base = {each: limits(self.cover, self.mission.value, each) for each in dict.fromkeys(chosen)}
        self.numbers.price[:, :m] = np.exp(found[:, :m])
        self.numbers.limit[:, : self.mission.n_tasks] = np.array([base[each] for each in chosen]) * np.exp(found[:, m:])
        self.numbers.haste[:] = [setting.haste for setting in chosen]
        self.numbers.tau[:] = [setting.tau for setting in chosen]
        load_arrays(self.batch.state, self.start)
        self.act.restart()
        model: State = self.batch.state.model
        while not (model.over | (model.steps_left <= 0)).all():
            if self.late() and not finish:
                return np.full(n, np.inf)
            self.batch.step(self.act(self.batch))
        self.episodes += ROWS
        return self.batch.costs()[:n]


def _policy(numbers: Numbers) -> TeamPolicy:
    """Return the policy that sends teams within the given limits."""
    return TeamPolicy(Rule(LIMIT), np.random.default_rng(0), numbers)


def search(problem: Any, instance: Mission, options: SolverOptions, most: int | None = None) -> Solution:
    """Return the best candidate found within the time limit, or within `most` episodes, and the bound.

    It is at least as good as the best heuristic setting or, if there is one, as `options.start`.
    """
    began, limit, bound = perf_counter(), SHARE * options.seconds, -upper_bound(problem, instance)

    def late() -> bool:
        return options.stop() or (most is None and perf_counter(STEP_SECONDS) - began > limit)

    rollouts, thumbs = _Rollouts(problem, instance, late), settings(problem.rules)
    reached = rollouts.play(thumbs, finish=options.start is None)
    setting = thumbs[int(np.argmin(reached))]
    varied = CrossEntropy(instance.n_entities + instance.n_tasks, np.random.default_rng(options.draw_seed()))
    lowest, best = float(reached.min()), varied.best
    while not late():
        spent = (perf_counter() - began) / limit if most is None else rollouts.episodes / most
        if spent >= 1.0:
            break
        candidates = varied.ask()
        objectives = rollouts.play([setting] * ROWS, candidates)
        varied.tell(candidates, objectives, 1.0 - spent)
        if varied.lowest < lowest:
            lowest, best = varied.lowest, varied.best
    m = instance.n_entities
    row = Numbers(*(array[:1].copy() for array in rollouts.numbers))
    row.price[0, :m] = np.exp(best[:m])
    row.limit[0, : instance.n_tasks] = limits(rollouts.cover, instance.value, setting) * np.exp(best[m:])
    row.haste[0], row.tau[0] = setting.haste, setting.tau
    (played,) = rollout(problem, [instance], _policy(row))
    if options.start is not None and options.start.objective <= played.cost:
        return replace(options.start, bound=bound)
    return Solution(played.actions, played.cost, bound, "oracle_search", perf_counter() - began)

"""Random projects: chains of tasks, long jobs and large teams, in which the critical path matters.

They are resource-constrained project scheduling problems, with one skill for each person or with several. Some also
have absences, travel, or a few deadlines.
"""

from dataclasses import replace

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.problems.missions.routing.model import Precedence, Routing

MAX_SKILLS = 4
MAX_PREDECESSORS = 3
MAX_DEADLINES = 3

# Each project draws its own value from these ranges.
WORK_SPREAD = (0.3, 1.3)  # the standard deviation of the logarithm
LARGEST_TEAM = (0.1, 0.8)  # as a fraction of those who have a skill
PRECEDENCE_DENSITY = (0.0, 0.8)  # the chance of each of a task's possible predecessors
LONG_JOB = (5.0, 25.0)
SITE_WIDTH = (0.2, 2.0)  # as a travel time

WORK_STEP = 0.25  # the median work is 1; estimates are round, so that tasks often end together
QUALIFICATION_PROBABILITY = 0.5
LONG_JOB_PROBABILITY = 0.3
ABSENCE_PROBABILITY = 0.5
TRAVEL_PROBABILITY = 0.2
DEADLINE_PROBABILITY = 0.25


def plain_project(rng: np.random.Generator, n_entities: int, n_tasks: int) -> Routing:
    """Generate a project as in the textbooks: it has no absences, travel or deadlines, and only its end counts."""
    sample_skills = _sample_qualifications if rng.random() < QUALIFICATION_PROBABILITY else _sample_trades
    ability, need = sample_skills(rng, n_entities, n_tasks)

    return Routing.create(
        start_xy=0.0,
        ability=ability,
        need=need,
        task_xy=np.zeros((n_tasks, 2)),
        duration=_sample_work(rng, n_tasks),
        precedences=_sample_precedences(rng, n_tasks),
        objective="makespan",
    )


def project(rng: np.random.Generator, n_entities: int, n_tasks: int) -> Routing:
    """Generate a project. A person with an absence counts as two entities, before it and after it."""
    n_absent = int(rng.integers(n_entities // 4, n_entities // 2 + 1)) if rng.random() < ABSENCE_PROBABILITY else 0
    n_people = n_entities - n_absent
    sample_skills = _sample_qualifications if rng.random() < QUALIFICATION_PROBABILITY else _sample_trades
    ability, need = sample_skills(rng, n_people, n_tasks)
    absent = rng.permutation(n_people)[:n_absent]
    site_width = rng.uniform(*SITE_WIDTH) if rng.random() < TRAVEL_PROBABILITY else 0.0

    routing = Routing.create(
        start_xy=0.0,
        ability=np.concatenate([ability, ability[absent]]),
        need=need,
        task_xy=site_width * rng.random((n_tasks, 2)),
        duration=_sample_work(rng, n_tasks),
        speed=1.0,
        precedences=_sample_precedences(rng, n_tasks),
        objective="makespan" if rng.random() < 0.5 else "finish",
    )

    length = max(routing.tails.max(), (routing.duration @ need / ability.sum(axis=0)).max())
    routing = replace(routing, shift=_sample_shifts(rng, n_people, absent, length))
    if rng.random() < DEADLINE_PROBABILITY:
        routing = replace(routing, latest_end=_sample_deadlines(rng, routing, length))
    return routing


def _sample_trades(rng: np.random.Generator, n_people: int, n_tasks: int) -> tuple[LongArray, LongArray]:
    """Return the abilities [M, K] and the needs [T, K], where each person has one trade and a task may need several."""
    n_trades = int(rng.integers(1, min(MAX_SKILLS, n_people) + 1))
    trades = np.concatenate([np.arange(n_trades), rng.integers(n_trades, size=n_people - n_trades)])
    ability = np.eye(n_trades, dtype=np.int64)[trades]

    is_needed = rng.random((n_tasks, n_trades)) < rng.random()
    is_needed[np.arange(n_tasks), rng.choice(trades, n_tasks)] = True
    return ability, is_needed * _sample_team_sizes(rng, ability.sum(axis=0), n_tasks)


def _sample_qualifications(rng: np.random.Generator, n_people: int, n_tasks: int) -> tuple[LongArray, LongArray]:
    """Return the abilities and the needs, where anybody can lend a hand, but some tasks need one qualified member."""
    n_qualifications = rng.integers(MAX_SKILLS)
    is_qualified = rng.random((n_people, n_qualifications)) < rng.uniform(0.1, 0.7)
    is_qualified[rng.integers(n_people, size=n_qualifications), np.arange(n_qualifications)] = True
    is_needed = rng.random((n_tasks, n_qualifications)) < rng.uniform(0.0, 0.4)

    hands = _sample_team_sizes(rng, np.array([n_people]), n_tasks)
    return np.column_stack([np.ones(n_people, np.int64), is_qualified]), np.column_stack([hands, is_needed])


def _sample_team_sizes(rng: np.random.Generator, supply: LongArray, n_tasks: int) -> LongArray:
    largest = np.ceil(rng.uniform(*LARGEST_TEAM) * supply).astype(np.int64)
    return rng.integers(1, largest + 1, (n_tasks, len(supply)))


def _sample_work(rng: np.random.Generator, n_tasks: int) -> Array:
    work = rng.lognormal(0.0, rng.uniform(*WORK_SPREAD), n_tasks)
    if rng.random() < LONG_JOB_PROBABILITY:
        work[rng.integers(n_tasks)] = rng.uniform(*LONG_JOB)
    return _rounded_up(work)


def _rounded_up(times: Array) -> Array:
    rounded: Array = WORK_STEP * np.ceil(times / WORK_STEP)
    return rounded


def _sample_precedences(rng: np.random.Generator, n_tasks: int) -> tuple[Precedence, ...]:
    """Let tasks wait for earlier ones. The nearer these are, the longer the chains."""
    seconds = np.repeat(np.arange(1, n_tasks), MAX_PREDECESSORS)
    seconds = seconds[rng.random(len(seconds)) < rng.uniform(*PRECEDENCE_DENSITY)]
    reach = int(np.ceil(rng.uniform(0.2, 1.0) * n_tasks))
    firsts = rng.integers(np.maximum(seconds - reach, 0), seconds)
    return tuple(sorted(set(zip(firsts.tolist(), seconds.tolist(), strict=True))))


def _sample_shifts(rng: np.random.Generator, n_people: int, absent: LongArray, length: float) -> Array:
    """Return the shifts, [M, 2]. The last entities are those people again who have been absent."""
    leaves_at = rng.uniform(0.0, 1.5 * length, len(absent))
    returns_at = leaves_at + rng.uniform(0.0, length, len(absent))

    shift = np.tile([0.0, np.inf], (n_people + len(absent), 1))
    shift[absent, 1] = _rounded_up(leaves_at)
    shift[n_people:, 0] = _rounded_up(returns_at)
    return shift


def _sample_deadlines(rng: np.random.Generator, routing: Routing, length: float) -> Array:
    """Return the latest ends, [T]. Each deadline leaves time to serve all that its task waits for, one by one."""
    times = routing.duration + routing.travel_times.max()
    latest_end = np.full(routing.n_tasks, np.inf)

    for task in rng.permutation(routing.n_tasks)[: rng.integers(1, MAX_DEADLINES + 1)]:
        needed = {int(task)}
        for first, second in reversed(routing.precedences):
            if second in needed:
                needed.add(first)
        latest_end[task] = times[sorted(needed)].sum() + length * rng.random() ** 2 / 2.0
    return latest_end

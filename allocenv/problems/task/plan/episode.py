"""Plans from a benchmark environment: actions are replayed and reported as a schedule of teams and tasks."""

from typing import TYPE_CHECKING

import numpy as np

from allocenv.core import IntArray
from allocenv.core.batch import Batch
from allocenv.problems.task.mission import Mission
from allocenv.problems.task.model import CLOSED, State, value_at
from allocenv.problems.task.plan.document import Member, Plan, Service, Unserved

if TYPE_CHECKING:
    from allocenv.problems.task.problem import Task

IMPOSSIBLE = "needs more than the whole fleet has"
UNTOUCHED = "left out: no team that pays could be there in time, or others paid more"
UNFINISHED = "not done when the episode ended"


def make_plan(
    problem: "Task",
    mission: Mission,
    actions: IntArray,
    *,
    source: str,
    bound: float = np.inf,
    found_by: str = "",
) -> Plan:
    """Return the plan that the actions [n, 2] produce in the environment.

    Raises:
        ValueError: an action is illegal when its turn comes.
    """
    batch = Batch(problem, 1)
    batch.load([mission])
    s: State = batch.state.model
    left: dict[int, float] = {}
    services: dict[int, Service] = {}
    for n, action in enumerate(np.asarray(actions, np.int32).reshape(-1, 2)):
        left[int(action[0])] = float(s.now[0])
        batch.step(action[None])
        if batch.outcome.illegal[0]:
            raise ValueError(f"Expected legal actions, action {n} is not.")
        for t in np.flatnonzero(s.phase[0] == CLOSED):
            if int(s.task[0, t]) not in services:
                services[int(s.task[0, t])] = _service(problem, mission, s, int(t), left)
    done = s.n_done[0] == s.n_tasks[0]
    finished = {q for q in services if np.isfinite(s.done_at[0, q])}
    return Plan(
        source=source,
        preset=problem.preset,
        makespan=(float(s.makespan[0]) if done else np.inf) if problem.rules.makespan else None,
        bound=bound,
        found_by=found_by,
        services=tuple(services[q] for q in sorted(finished, key=lambda q: (services[q].starts, q))),
        unserved=tuple(
            Unserved(mission.task_name(q), _reason(mission, q, q in services))
            for q in range(mission.n_tasks)
            if q not in finished
        ),
    )


def _service(problem: "Task", mission: Mission, s: State, t: int, left: dict[int, float]) -> Service:
    """Return the service by the complete team of slot t."""
    task = int(s.task[0, t])
    team = np.flatnonzero(s.alloc.bin_of[0, : s.n_entities[0]] == t)
    leaves = {int(i): left[int(i)] if problem.rules.single else float(s.now[0]) for i in team}
    ready = float(s.ready[0, t])
    return Service(
        task=mission.task_name(task),
        starts=ready - float(mission.work[task]),
        done=ready,
        value=float(value_at(problem.rules, s, 0, t, ready)),
        cost=float(s.team_cost[0, t]),
        team=tuple(Member(mission.entity_name(i), leaves[i], float(s.arrives[0, i])) for i in leaves),
    )


def _reason(mission: Mission, task: int, begun: bool) -> str:
    if task in mission.impossible:
        return IMPOSSIBLE
    return UNFINISHED if begun else UNTOUCHED

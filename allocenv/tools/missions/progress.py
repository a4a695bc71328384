"""The part of the current plan that has already started, and where it leaves the entities."""

from collections.abc import Iterable, Sequence
from dataclasses import replace

import numpy as np

from allocenv.problems.missions.readers.to_routing import RoutingMission
from allocenv.tools.missions.current import NO_TASK_ID, Activity, ReplanRequest
from allocenv.tools.missions.document import Detour, Journey, Service
from allocenv.utils.errors import InputError, one_line


class DayProgress:
    """Replays the current plan's activities, sorted by start time, up to `request.time`.

    - A task counts as started once a member has left for it.
    - Durations come from the updated mission, so an entity that is running late leaves later than planned.
    - A task is cancelled if a member is absent or has no route to it, and the work has not begun. Members already on
      their way finish the journey first, because their position along the way is unknown.

    Raises:
        InputError: the mission is missing an entity or a task that has already started.
    """

    def __init__(self, mission: RoutingMission, activities: Iterable[Activity], request: ReplanRequest) -> None:
        self._mission = mission
        self._request = request

        self.task_end = np.full(mission.problem.n_tasks, np.inf)  # inf if the task has not begun
        self.free_at = np.full(mission.problem.n_entities, -np.inf)  # the current plan may begin before time 0
        self.place = mission.problem.depots  # where each entity is when it is next free

        self.services: list[Service] = []
        self.returns: list[Journey] = []
        self.detours: list[Detour] = []

        for activity in activities:
            self._replay(activity)

    def _replay(self, activity: Activity) -> None:
        request = self._request
        team = [self._with_delay(journey) for journey in activity.team.values()]
        departed = [journey for journey in team if journey.leaves < request.time]
        if departed and activity.has_work:
            team = [journey if journey in departed else self._rerouted(journey, activity.task) for journey in team]

        start = max(activity.start, *(journey.arrives for journey in team))
        lacks_member = np.isinf(start) or not activity.team.keys().isdisjoint(request.absent)

        if not activity.has_work:
            self._add_journeys(activity.task, departed)
        elif start >= request.time and lacks_member:  # cancelled
            self._add_journeys(activity.task, [journey for journey in departed if journey.entity not in request.absent])
        elif departed:
            self._add_service(activity.task, start, team)

    def _with_delay(self, journey: Journey) -> Journey:
        """Return the journey, postponed until its entity is free."""
        entity = self._mission.entity_index.get(journey.entity)
        if entity is None:
            return journey

        return journey.shifted(max(float(self.free_at[entity]) - journey.leaves, 0.0))

    def _rerouted(self, journey: Journey, task_id: str) -> Journey:
        """Return the journey from where its entity really is. After a delay, it has skipped the tasks in between."""
        entity = self._mission.entity_index.get(journey.entity)
        task = self._mission.task_index.get(task_id)
        if entity is None or task is None:
            return journey

        travel = float(self._mission.problem.travel_times[self.place[entity], task])
        return replace(journey, arrives=journey.leaves + travel)

    def _add_service(self, task_id: str, start: float, team: Sequence[Journey]) -> None:
        problem = self._mission.problem
        task = self._look_up(task_id, self._mission.task_index)
        members = [self._look_up(journey.entity, self._mission.entity_index) for journey in team]

        end = start + float(problem.duration[task])
        self.task_end[task] = end
        self.free_at[members] = end
        self._move(members, task)

        cost = float(problem.cost[members].sum())
        self.services.append(Service(task_id, start, end, float(problem.value[task]), cost, tuple(team)))

    def _add_journeys(self, task_id: str, journeys: Sequence[Journey]) -> None:
        """Record journeys that end without work: at home, or at a cancelled task."""
        for journey in journeys:
            entity = self._look_up(journey.entity, self._mission.entity_index)
            self.free_at[entity] = journey.arrives

            if task_id == NO_TASK_ID:
                self.place[entity] = self._mission.problem.depots[entity]
                self.returns.append(journey)
            else:
                self._move([entity], self._look_up(task_id, self._mission.task_index))
                self.detours.append(Detour(journey.entity, journey.leaves, journey.arrives, task_id))

    def _move(self, entities: list[int], task: int) -> None:
        if not self._mission.problem.is_break[task]:
            self.place[entities] = task

    def _look_up(self, name: str, index_of: dict[str, int]) -> int:
        if name not in index_of:
            expected = f"it to exist, because work involving it has started in {self._request.plan_path}"
            raise InputError(self._mission.file.source, "content", f"no {one_line(name)}", expected)
        return index_of[name]

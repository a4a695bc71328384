"""A judge of plans that knows only the words of the mission file, and the best value of a tiny mission."""

import math
from collections import Counter
from itertools import combinations
from typing import NamedTuple

TOLERANCE = 1e-6
EARTH_RADIUS_KM = 6371.0088
DEFAULT_ROAD_FACTOR = 1.3  # with longitudes and latitudes


class Visit(NamedTuple):
    """A person's journey to a place, and the work there."""

    leaves: float
    arrives: float
    starts: float
    done: float
    place: str  # the id of a task, or the person's own for the way home


class Judge:
    """The rules of a mission, checked one by one. People and tasks are given by their ids."""

    def __init__(self, mission):
        self.mission = mission
        self.people = {person["id"]: person for person in mission["entities"]}
        self.tasks = {task["id"]: task for task in mission["tasks"]}
        self.records = self.people | self.tasks
        self.default_places = {name: index for index, name in enumerate(self.records)}
        self.placed_names = {name for name, record in self.records.items() if record.keys() & {"x", "y", "place"}}
        self.horizon = mission.get("horizon", math.inf)

    # What the file says

    def travel_time(self, origin, destination):
        """Return the time between two tasks or starting places of people."""
        if self.is_break(destination):
            return 0
        if "travel_times" in self.mission:
            time = self.mission["travel_times"][self.place(origin)][self.place(destination)]
            return math.inf if time is None else time

        if origin not in self.placed_names:  # who has no start needs no journey
            return 0

        points = (self.point(origin), self.point(destination))
        is_lonlat = self.mission.get("coordinates") == "lonlat"
        distance = great_circle_km(*points) if is_lonlat else math.dist(*points)
        road_factor = self.mission.get("road_factor", DEFAULT_ROAD_FACTOR if is_lonlat else 1.0)
        return distance * road_factor / self.mission.get("speed", 1.0)

    def is_break(self, name):
        return name in self.tasks and bool(self.placed_names) and name not in self.placed_names

    def place_after(self, place, task):
        """Return where somebody is who has been at the place, and has then done the task."""
        return place if self.is_break(task) else task

    def place(self, name):
        return self.records[name].get("place", self.default_places[name])

    def point(self, name):
        return self.records[name].get("x", 0), self.records[name].get("y", 0)

    def way_home(self, place, person):
        return self.travel_time(place, person) if self.mission.get("return_home") else 0

    def work(self, task):
        return self.tasks[task].get("work", 1)

    def predecessors(self, task):
        return as_list(self.tasks[task].get("after", []))

    def window(self, task):
        """Return the earliest start and the latest end that the task itself allows."""
        fields = self.tasks[task]
        opens, closes = fields.get("time_window", (0, math.inf))
        end_of_latest_start = fields.get("latest_start", math.inf) + self.work(task)

        earliest_start = max(opens, fields.get("arrival", 0))
        latest_end = min(closes, fields.get("deadline", math.inf), end_of_latest_start, self.horizon)
        return earliest_start, latest_end

    def release(self, task, ends):
        """Return when the task may start, given the ends of the tasks that are served."""
        earliest_start, _ = self.window(task)
        return max([earliest_start, *(ends.get(earlier, math.inf) for earlier in self.predecessors(task))])

    def shift(self, person):
        start, end = self.people[person].get("available", (0, math.inf))
        return start, min(end, self.horizon)

    def covers(self, task, team):
        """Return whether these people can do the task together. Every task needs at least one."""
        fields = self.tasks[task]
        if not team or not set(as_list(fields.get("entity", []))) <= set(team):
            return False

        levels = by_skill(fields.get("levels", {}))
        for skill, need in by_skill(fields.get("needs", {})).items():
            amounts = [by_skill(self.people[member].get("abilities", {})).get(skill, 0) for member in team]
            if sum(amount for amount in amounts if amount >= levels.get(skill, 0)) < need - TOLERANCE:
                return False
        return True

    def has_redundant_member(self, task, team):
        return any(self.covers(task, set(team) - {member}) for member in team)

    # Plans

    def faults(self, plan):
        """Return a description of every rule that the plan breaks."""
        faults = []
        mentions = Counter(entry["task"] for entry in (*plan["tasks"], *plan["unserved"]))
        if mentions != Counter(list(self.tasks)):
            faults.append(f"the plan mentions {dict(mentions)}, not each task once")

        for entry in plan["tasks"]:
            faults += self._task_faults(entry, task_ends(plan))
        for person, visits in self.visits(plan).items():
            faults += self._route_faults(person, visits)
        return faults

    def visits(self, plan):
        """Return each person's visits in order, without the final journey home."""
        visits = {person: [] for person in self.people}
        for entry in plan["tasks"]:
            for member in entry["team"]:
                visit = Visit(member["leaves"], member["arrives"], entry["starts"], entry["done"], entry["task"])
                visits[member["entity"]].append(visit)

        for journey in (*plan["returns"], *plan["detours"]):
            arrives = journey["arrives"]
            place = journey.get("task", journey["entity"])
            visits[journey["entity"]].append(Visit(journey["leaves"], arrives, arrives, arrives, place))

        for person, route in visits.items():
            route.sort(key=lambda visit: (visit.leaves, visit.arrives, visit.starts, visit.done))
            if route and route[-1].place == person:
                route.pop()
        return visits

    def _task_faults(self, entry, ends):
        task = entry["task"]
        team = [member["entity"] for member in entry["team"]]
        earliest_start, latest_end = self.window(task)

        if entry["starts"] < earliest_start - TOLERANCE or entry["done"] > latest_end + TOLERANCE:
            yield f"{task}: {entry['starts']} to {entry['done']} is not within {earliest_start} to {latest_end}"
        if abs(entry["done"] - entry["starts"] - self.work(task)) > TOLERANCE:
            yield f"{task}: takes {entry['done'] - entry['starts']}"
        if len(set(team)) < len(team) or not self.covers(task, team):
            yield f"{task}: {team} cannot do it"
        if self.has_redundant_member(task, team):
            yield f"{task}: {team} has a redundant member"

        for earlier in self.predecessors(task):
            if ends.get(earlier, math.inf) > entry["starts"] + TOLERANCE:
                yield f"{task} starts before {earlier} has ended"

    def _route_faults(self, person, visits):
        free_at, shift_end = self.shift(person)
        place = person

        for visit in visits:
            leaves_early = visit.leaves < free_at - TOLERANCE
            is_too_fast = visit.arrives - visit.leaves < self.travel_time(place, visit.place) - TOLERANCE
            if leaves_early or is_too_fast or visit.arrives > visit.starts + TOLERANCE:
                yield f"{person} is free at {free_at}, and cannot make {visit}"
            free_at = visit.done
            place = self.place_after(place, visit.place)

        end = free_at + self.way_home(place, person)
        if visits and end > shift_end + TOLERANCE:
            yield f"{person} ends at {end}, after {shift_end}"

    def fits(self, plan, task):
        """Return whether the task could be served without changing the rest of the plan."""
        release = self.release(task, task_ends(plan))
        if release == math.inf:
            return False

        _, latest_end = self.window(task)
        gaps = [gap for person, visits in self.visits(plan).items() for gap in self._gaps(task, person, visits)]
        for start in {max(release, earliest) for _, earliest, _ in gaps}:
            free_people = [
                person for person, earliest, latest in gaps if earliest - TOLERANCE <= start <= latest - TOLERANCE
            ]
            if start + self.work(task) <= latest_end - TOLERANCE and self.covers(task, free_people):
                return True
        return False

    def _gaps(self, task, person, visits):
        """Yield the person with the earliest and the latest start of the task, for each gap in the route."""
        free_at, shift_end = self.shift(person)
        place = person

        for visit in visits:
            latest_start = visit.starts - self.travel_time(task, visit.place) - self.work(task)
            yield person, free_at + self.travel_time(place, task), latest_start
            free_at = visit.done
            place = visit.place

        latest_start = shift_end - self.way_home(task, person) - self.work(task)
        yield person, free_at + self.travel_time(place, task), latest_start


def most_value(mission):
    """Return the value of the best plan of a tiny mission, by trying every order of tasks with every team."""
    judge = Judge(mission)
    all_teams = [team for size in range(len(judge.people)) for team in combinations(judge.people, size + 1)]

    # A redundant member could only be late elsewhere.
    teams_of = {
        task: [team for team in all_teams if judge.covers(task, team) and not judge.has_redundant_member(task, team)]
        for task in judge.tasks
    }

    def most_further_value(free_at, places, ends):
        best = 0.0
        for task, teams in teams_of.items():
            if task in ends or any(earlier not in ends for earlier in judge.predecessors(task)):
                continue

            for team in teams:
                arrivals = [free_at[member] + judge.travel_time(places[member], task) for member in team]
                end = max(judge.release(task, ends), *arrivals) + judge.work(task)
                _, latest_end = judge.window(task)
                new_places = {member: judge.place_after(places[member], task) for member in team}
                latest_ends = [judge.shift(member)[1] - judge.way_home(new_places[member], member) for member in team]
                if end > min(latest_end, *latest_ends) + TOLERANCE / 10:
                    continue

                further_value = most_further_value(
                    free_at | dict.fromkeys(team, end), places | new_places, ends | {task: end}
                )
                best = max(best, judge.tasks[task].get("value", 1) + further_value)
        return best

    shift_starts = {person: judge.shift(person)[0] for person in judge.people}
    return most_further_value(shift_starts, {person: person for person in judge.people}, {})


def task_ends(plan):
    return {entry["task"]: entry["done"] for entry in plan["tasks"]}


def as_list(names):
    return [names] if isinstance(names, str) else names


def by_skill(amounts):
    """Return amounts by the name of their skill or, for a list, by its index."""
    return amounts if isinstance(amounts, dict) else dict(enumerate(amounts))


def great_circle_km(origin, destination):
    """Return the distance between two points (longitude, latitude), by the spherical law of cosines."""
    if origin == destination:
        return 0.0

    lon_1, lat_1 = map(math.radians, origin)
    lon_2, lat_2 = map(math.radians, destination)
    cosine = math.sin(lat_1) * math.sin(lat_2) + math.cos(lat_1) * math.cos(lat_2) * math.cos(lon_1 - lon_2)
    return EARTH_RADIUS_KM * math.acos(min(1.0, cosine))

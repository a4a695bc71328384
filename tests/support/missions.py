"""Missions with every feature of the file mixed, and a judge of their plans that knows the file's words alone.

    python -m tests.support.missions 10000 0      number of missions, seed

Each is written, planned by the command's own function and judged; prints counts and how long the slowest took over
its limit; exit status 1 with the first failures. `examine(seed, number)` repeats one.
"""

import json
import math
import sys
import tempfile
import time
import traceback
from collections import Counter
from itertools import combinations
from pathlib import Path

import numpy as np

EPS = 1e-6
SECONDS = 0.1
NAMES = ("[/b] x", "[prod] web-1", "O'Neil; & Sons", "Zoë 北京", "a,b", "$x_1$", "-", "tab\there")


def drawn_mission(rng, most_people=40, most_tasks=100):
    """A mission as JSON: each feature is there in some missions, for some of its people and tasks."""
    m, n = int(rng.integers(1, most_people + 1)), int(rng.integers(1, most_tasks + 1))
    has = dict(
        zip(
            (
                "matrix",
                "places",
                "lonlat",
                "levels",
                "windows",
                "shifts",
                "after",
                "named",
                "costs",
                "values",
                "horizon",
                "home",
                "listed",
                "fractions",
                "late",
            ),
            rng.random(15) < 0.5,
            strict=True,
        )
    )
    skills = [f"skill {k}" for k in range(int(rng.integers(1, 5)))]
    scale = 0.5 if has["fractions"] else 1
    people = [_person(rng, i, skills, has, scale) for i in range(m)]
    tasks = [_task(rng, i, skills, has, scale, people) for i in range(n)]
    if has["after"]:
        for i in range(1, n):
            if rng.random() < 0.2:
                firsts = rng.choice(i, size=min(i, int(rng.integers(1, 3))), replace=False)
                tasks[i]["after"] = [tasks[j]["id"] for j in firsts] if len(firsts) > 1 else tasks[firsts[0]]["id"]
    mission = {"entities": people, "tasks": tasks}
    if rng.random() < 0.5:
        mission["speed"] = float(rng.choice([0.3, 1, 7]))
    if has["horizon"]:
        mission["horizon"] = int(rng.integers(50, 1000))
    if has["home"]:
        mission["return_home"] = True
    if has["matrix"]:
        size = 5 if has["places"] else m + n
        matrix = rng.integers(0, 60, (size, size)) * (1 - np.eye(size, dtype=int))
        mission["travel_times"] = matrix.tolist()
        if has["places"]:
            for row in (*people, *tasks):
                row["place"] = int(rng.integers(size))
    elif has["lonlat"]:
        mission["coordinates"] = "lonlat"
        for row in (*people, *tasks):
            row["x"], row["y"] = 8.5 + row["x"] / 100, 47.4 + row["y"] / 100
        if rng.random() < 0.5:
            mission["road_factor"] = 1.1
    if has["listed"]:
        for row in (*people, *tasks):
            for key in {"abilities", "needs", "levels"} & row.keys():
                row[key] = [row[key].get(skill, 0) for skill in skills]
    return mission


def _person(rng, i, skills, has, scale):
    chosen = [skill for skill in skills if rng.random() < 0.6] or [skills[0]]
    person = {"id": f"{NAMES[i % len(NAMES)]} {i}", "abilities": {s: scale * int(rng.integers(1, 4)) for s in chosen}}
    for skill in skills:
        person["abilities"].setdefault(skill, 0)
    person["x"], person["y"] = rng.normal(0, 10, 2).round(2).tolist()
    if has["shifts"] and rng.random() < 0.5:
        begin = int(rng.integers(0, 200))
        person["available"] = [begin, begin + int(rng.integers(0, 500))]
    if has["costs"]:
        person["cost"] = int(rng.integers(0, 10))
    return person


def _task(rng, i, skills, has, scale, people):
    chosen = rng.choice(skills, size=int(rng.integers(1, min(len(skills), 2) + 1)), replace=False)
    needs = {str(skill): scale * int(rng.integers(1, 6)) for skill in chosen}
    task = {"id": f"job {i} {NAMES[i % len(NAMES)]}", "needs": needs}
    task["x"], task["y"] = rng.normal(0, 10, 2).round(2).tolist()
    task["work"] = int(rng.integers(0, 120))
    if has["values"]:
        task["value"] = int(rng.integers(0, 100))
    if has["levels"] and rng.random() < 0.3:
        task["levels"] = {str(chosen[0]): scale * int(rng.integers(1, 4))}
    if has["windows"]:
        kind, at = int(rng.integers(6)), int(rng.integers(0, 400))
        if kind == 0:
            task["time_window"] = [at, at + task["work"] + int(rng.integers(0, 100))]
        elif kind < 4:
            task[("deadline", "arrival", "latest_start")[kind - 1]] = at
    if has["named"] and rng.random() < 0.15:
        chosen = [people[int(r)]["id"] for r in rng.choice(len(people), size=min(len(people), 2), replace=False)]
        task["entity"] = chosen if rng.random() < 0.3 else chosen[0]
    return task


class Judge:
    """The rules of a mission, one by one, from its file."""

    def __init__(self, mission):
        self.mission = mission
        self.people = {row["id"]: row for row in mission["entities"]}
        self.tasks = {row["id"]: row for row in mission["tasks"]}
        self.rank = {name: i for i, name in enumerate([*self.people, *self.tasks])}
        self.horizon = mission.get("horizon", math.inf)

    def way(self, one, other):
        """Time from where a person starts, or a task is, to another."""
        a, b = (self.people.get(name) or self.tasks[name] for name in (one, other))
        if "travel_times" in self.mission:
            i, j = (row.get("place", self.rank[row["id"]]) for row in (a, b))
            way = self.mission["travel_times"][i][j]
            return math.inf if way is None else way
        lonlat = self.mission.get("coordinates") == "lonlat"
        away = _km(a, b) if lonlat else math.dist(_point(a), _point(b))
        return away * self.mission.get("road_factor", 1.3 if lonlat else 1.0) / self.mission.get("speed", 1.0)

    def span(self, task):
        """The earliest start and the latest end that the task itself allows."""
        first, last = task.get("time_window", (0, math.inf))
        last = min(last, task.get("deadline", math.inf), self.horizon)
        last = min(last, task.get("latest_start", math.inf) + task.get("work", 1))
        return max(first, task.get("arrival", 0)), last

    def covers(self, task, team):
        """Whether these people can do the task together."""
        if not team:  # every task needs somebody
            return False
        named = task.get("entity", [])
        if not {named} <= set(team) if isinstance(named, str) else not set(named) <= set(team):
            return False
        needs, levels = ([(k, v) for k, v in _pairs(task.get(key, {}))] for key in ("needs", "levels"))
        for skill, need in needs:
            least = dict(levels).get(skill, 0)
            have = [dict(_pairs(self.people[name].get("abilities", {}))).get(skill, 0) for name in team]
            if sum(amount for amount in have if amount >= least) < need - EPS:
                return False
        return True

    def shift(self, name):
        begin, end = self.people[name].get("available", (0, math.inf))
        return begin, min(end, self.horizon)

    def faults(self, plan):
        """Every rule that the plan breaks, in words."""
        out = []
        told = Counter([one["task"] for one in plan["tasks"]] + [one["task"] for one in plan["unserved"]])
        if told != Counter(list(self.tasks)):
            out.append(f"the plan tells of {dict(told)}, not of each task once")
        done = {one["task"]: one["done"] for one in plan["tasks"]}
        for one in plan["tasks"]:
            task, team = self.tasks[one["task"]], [member["entity"] for member in one["team"]]
            first, last = self.span(task)
            if one["starts"] < first - EPS or one["done"] > last + EPS:
                out.append(f"{one['task']}: {one['starts']} to {one['done']} is not within {first} to {last}")
            if abs(one["done"] - one["starts"] - task.get("work", 1)) > EPS:
                out.append(f"{one['task']}: takes {one['done'] - one['starts']}")
            if len(set(team)) < len(team) or not self.covers(task, team):
                out.append(f"{one['task']}: {team} cannot do it")
            if any(self.covers(task, [other for other in team if other != name]) for name in team):
                out.append(f"{one['task']}: {team} has an idler")
            after = task.get("after", [])
            for before in [after] if isinstance(after, str) else after:
                if done.get(before, math.inf) > one["starts"] + EPS:
                    out.append(f"{one['task']} starts before {before} has ended")
        for name, days in self.days(plan).items():
            out += self._day_faults(name, days)
        return out

    def days(self, plan):
        """What each person does, in order."""
        days = {name: [] for name in self.people}
        for one in plan["tasks"]:
            for member in one["team"]:
                job = member["leaves"], member["arrives"], one["starts"], one["done"], one["task"]
                days[member["entity"]].append(job)
        for way in (*plan["returns"], *plan["detours"]):
            to, arrives = way.get("task", way["entity"]), way["arrives"]
            days[way["entity"]].append((way["leaves"], arrives, arrives, arrives, to))
        days = {name: sorted(day, key=lambda job: job[:4]) for name, day in days.items()}
        return {name: day[:-1] if day and day[-1][-1] == name else day for name, day in days.items()}

    def _day_faults(self, name, day):
        (free, end), place = self.shift(name), name
        for leaves, arrives, starts, done, task in day:
            if leaves < free - EPS or arrives - leaves < self.way(place, task) - EPS or arrives > starts + EPS:
                yield f"{name} cannot be at {task} by {starts}: free at {free}, leaves {leaves}, arrives {arrives}"
            free, place = done, task
        back = self.way(place, name) if self.mission.get("return_home") and day else 0
        if day and free + back > end + EPS:
            yield f"{name} ends at {free + back}, after {end}"

    def fits(self, plan, task):
        """Whether the task could be served beside all others as they are planned."""
        row, done = self.tasks[task], {one["task"]: one["done"] for one in plan["tasks"]}
        after = row.get("after", [])
        firsts = [done.get(before, math.inf) for before in ([after] if isinstance(after, str) else after)]
        first, last = self.span(row)
        first, work = max([first, *firsts]), row.get("work", 1)
        if first == math.inf:
            return False
        gaps = []
        for name, day in self.days(plan).items():
            (free, end), place = self.shift(name), name
            home = self.way(task, name) if self.mission.get("return_home") else 0
            for _, _, starts, then, other in day:
                gaps.append((name, free + self.way(place, task), starts - self.way(task, other) - work))
                free, place = then, other
            gaps.append((name, free + self.way(place, task), end - home - work))
        for start in {max(first, low) for _, low, _ in gaps}:
            free_ones = [name for name, low, high in gaps if low <= start + EPS and start <= high - EPS]
            if start + work <= last - EPS and self.covers(row, free_ones):
                return True
        return False


def _pairs(amounts):
    return amounts.items() if isinstance(amounts, dict) else enumerate(amounts)


def _point(row):
    return row.get("x", 0), row.get("y", 0)


def _km(a, b):
    """Great circle by the spherical law of cosines."""
    (x, y), (u, v) = (map(math.radians, _point(row)) for row in (a, b))
    if (x, y) == (u, v):
        return 0.0
    return 6371.0088 * math.acos(min(1.0, math.sin(y) * math.sin(v) + math.cos(y) * math.cos(v) * math.cos(x - u)))


def most_value(mission):
    """The value of the best plan of a tiny mission: every order of every choice of tasks, by every team."""
    judge, names = Judge(mission), list(mission["entities"])
    names = [row["id"] for row in names]
    teams: dict = {}
    for task, row in judge.tasks.items():  # without idlers, who could only be late elsewhere
        able = [team for n in range(1, len(names) + 1) for team in combinations(names, n) if judge.covers(row, team)]
        teams[task] = [team for team in able if not any(set(other) < set(team) for other in able)]
    best = 0.0

    def go_on(at, done, value):
        nonlocal best
        best = max(best, value)
        for task, row in judge.tasks.items():
            after = row.get("after", [])
            firsts = [after] if isinstance(after, str) else after
            if task in done or any(before not in done for before in firsts):
                continue
            first, last = judge.span(row)
            first = max([first, *(done[before] for before in firsts)])
            for team in teams[task]:
                start = max([first, *(at[name][0] + judge.way(at[name][1], task) for name in team)])
                end = start + row.get("work", 1)
                home = {name: judge.way(task, name) if mission.get("return_home") else 0 for name in team}
                if end <= last + EPS / 10 and all(end + home[name] <= judge.shift(name)[1] + EPS / 10 for name in team):
                    then = {**at, **{name: (end, task) for name in team}}
                    go_on(then, {**done, task: end}, value + row.get("value", 1))

    go_on({name: (judge.shift(name)[0], name) for name in names}, {}, 0.0)
    return best


def examine(seed, number, folder, seconds=SECONDS):
    """Plan a mission as the command does; returns its faults, tasks left out that fit, seconds, how many are served."""
    from allocenv.tools.missions.document import plan_json
    from allocenv.tools.missions.pipeline import plan_missions

    mission = drawn_mission(np.random.default_rng([seed, number]))
    path = Path(folder) / "mission.json"
    path.write_text(json.dumps(mission))
    began = time.perf_counter()
    document = plan_missions(path, seconds=seconds).document
    took = time.perf_counter() - began
    plan, judge = json.loads(plan_json(document)), Judge(mission)
    faults = judge.faults(plan)
    missed = [one["task"] for one in plan["unserved"] if judge.fits(plan, one["task"])]
    return faults, missed, took, len(plan["tasks"])


def main(n, seed):
    """Examine missions 0..n-1."""
    bad, missing, slowest, served = 0, 0, 0.0, 0
    with tempfile.TemporaryDirectory() as folder:
        for number in range(n):
            try:
                faults, missed, took, done = examine(seed, number, folder)
            except Exception:
                faults, missed, took, done = [traceback.format_exc()], [], 0.0, 0
            slowest, served = max(slowest, took - SECONDS), served + done
            bad, missing = bad + bool(faults), missing + bool(missed)
            for fault in (*faults[:3], *(f"left out though it fits: {task!r}" for task in missed[:2])):
                print(f"mission {number}: {fault}", file=sys.stderr, flush=True)
            if number % 100 == 99:
                print(number + 1, bad, missing, round(slowest, 2), file=sys.stderr, flush=True)
    print(
        f"{n} missions, {served} tasks served, {bad} plans with faults, {missing} with a task left out that fits, "
        f"at most {slowest:.2f} s over the limit"
    )
    return 1 if bad else 0


if __name__ == "__main__":
    sys.exit(main(int(sys.argv[1]), int(sys.argv[2])))

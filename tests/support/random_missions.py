"""Random contents of mission files, with any mix of the file's features."""

from typing import NamedTuple

import numpy as np

#: Names that could upset a terminal, a table or a plot.
AWKWARD_NAMES = ("[/b] x", "[prod] web-1", "O'Neil; & Sons", "Zoë 北京", "a,b", "$x_1$", "-", "tab\there")
N_SHARED_PLACES = 5


class Features(NamedTuple):
    """The features that one file uses, each for some of its people and tasks."""

    travel_matrix: bool
    shared_places: bool
    lonlat: bool
    levels: bool
    windows: bool
    shifts: bool
    precedences: bool
    named_people: bool
    costs: bool
    values: bool
    horizon: bool
    return_home: bool
    amounts_as_lists: bool
    fractions: bool

    @property
    def unit(self):
        """The smallest amount of a skill."""
        return 0.5 if self.fractions else 1


def drawn_mission(rng, most_people=40, most_tasks=100):
    """Return the content of a random mission file."""
    n_people = int(rng.integers(1, most_people + 1))
    n_tasks = int(rng.integers(1, most_tasks + 1))
    features = Features(*rng.random(len(Features._fields)) < 0.5)
    skills = [f"skill {index}" for index in range(rng.integers(1, 5))]

    people = [_person(rng, index, skills, features) for index in range(n_people)]
    tasks = [_task(rng, index, skills, features, people) for index in range(n_tasks)]
    if features.precedences:
        _add_precedences(rng, tasks)

    mission = {"entities": people, "tasks": tasks}
    if rng.random() < 0.5:
        mission["speed"] = float(rng.choice([0.3, 1, 7]))
    if features.horizon:
        mission["horizon"] = int(rng.integers(50, 1000))
    if features.return_home:
        mission["return_home"] = True
    _add_travel(rng, mission, features)

    if features.amounts_as_lists:
        for record in (*people, *tasks):
            for key in {"abilities", "needs", "levels"} & record.keys():
                record[key] = [record[key].get(skill, 0) for skill in skills]
    return mission


def _position(rng):
    x, y = rng.normal(0, 10, 2).round(2).tolist()
    return {"x": x, "y": y}


def _person(rng, index, skills, features):
    own_skills = [skill for skill in skills if rng.random() < 0.6] or skills[:1]
    abilities = dict.fromkeys(skills, 0) | {skill: features.unit * int(rng.integers(1, 4)) for skill in own_skills}
    person = {"id": f"{AWKWARD_NAMES[index % len(AWKWARD_NAMES)]} {index}", "abilities": abilities, **_position(rng)}

    if features.shifts and rng.random() < 0.5:
        start = int(rng.integers(0, 200))
        person["available"] = [start, start + int(rng.integers(0, 500))]
    if features.costs:
        person["cost"] = int(rng.integers(0, 10))
    return person


def _task(rng, index, skills, features, people):
    n_needed = int(rng.integers(1, min(len(skills), 2) + 1))
    needed_skills = rng.choice(skills, size=n_needed, replace=False).tolist()
    task = {
        "id": f"job {index} {AWKWARD_NAMES[index % len(AWKWARD_NAMES)]}",
        "needs": {skill: features.unit * int(rng.integers(1, 6)) for skill in needed_skills},
        **_position(rng),
        "work": int(rng.integers(0, 120)),
    }

    if features.values:
        task["value"] = int(rng.integers(0, 100))
    if features.levels and rng.random() < 0.3:
        task["levels"] = {needed_skills[0]: features.unit * int(rng.integers(1, 4))}

    if features.windows:
        key = ("time_window", "deadline", "arrival", "latest_start", None, None)[rng.integers(6)]
        time = int(rng.integers(0, 400))
        if key == "time_window":
            task[key] = [time, time + task["work"] + int(rng.integers(0, 100))]
        elif key is not None:
            task[key] = time

    if features.named_people and rng.random() < 0.15:
        names = [people[person]["id"] for person in rng.choice(len(people), min(len(people), 2), replace=False)]
        task["entity"] = names if rng.random() < 0.3 else names[0]
    return task


def _add_precedences(rng, tasks):
    for index in range(1, len(tasks)):
        if rng.random() < 0.2:
            n_predecessors = min(index, int(rng.integers(1, 3)))
            names = [tasks[earlier]["id"] for earlier in rng.choice(index, n_predecessors, replace=False)]
            tasks[index]["after"] = names if len(names) > 1 else names[0]


def _add_travel(rng, mission, features):
    records = [*mission["entities"], *mission["tasks"]]

    if features.travel_matrix:
        n_places = N_SHARED_PLACES if features.shared_places else len(records)
        travel_times = rng.integers(0, 60, (n_places, n_places))
        np.fill_diagonal(travel_times, 0)
        mission["travel_times"] = travel_times.tolist()
        if features.shared_places:
            for record in records:
                record["place"] = int(rng.integers(n_places))

    elif features.lonlat:
        mission["coordinates"] = "lonlat"
        for record in records:
            record["x"] = 8.5 + record["x"] / 100
            record["y"] = 47.4 + record["y"] / 100
        if rng.random() < 0.5:
            mission["road_factor"] = 1.1

"""The fields of a mission file. The command's help and docs/generated/mission_files.md show their descriptions."""

from typing import NamedTuple

from allocenv.problems.missions.readers.values import (
    Parser,
    parse_amount,
    parse_amounts,
    parse_bool,
    parse_coordinates,
    parse_count,
    parse_duration,
    parse_matrix,
    parse_names,
    parse_number,
    parse_objective,
    parse_text,
    parse_time,
    parse_window,
)


class FieldSpec(NamedTuple):
    """A field of a mission file."""

    parse: Parser | None  # None for the lists of entities and tasks, which are read record by record
    description: str
    default: float | None = None


MISSION_FIELDS = {
    "name": FieldSpec(parse_text, "the name of the mission"),
    "entities": FieldSpec(None, "the people, crews or robots that serve tasks"),
    "tasks": FieldSpec(None, "the work to be done"),
    "horizon": FieldSpec(parse_time, "the end of the day, by which all tasks must end; default: none"),
    "speed": FieldSpec(parse_amount, "distance per unit of time; default 1"),
    "coordinates": FieldSpec(
        parse_coordinates, "`plane`, or `lonlat`: x is longitude, y is latitude, distances are in km"
    ),
    "road_factor": FieldSpec(parse_amount, "road distance / straight-line distance; default 1, or 1.3 with lonlat"),
    "travel_times": FieldSpec(parse_matrix, "a matrix (row: from, column: to) of entities, then tasks; null: no route"),
    "return_home": FieldSpec(parse_bool, "each entity must be back at its start by the end of its day; default false"),
    "objective": FieldSpec(
        parse_objective, "among plans that serve the most: `finish` early (default), or least `travel`"
    ),
    "carry": FieldSpec(parse_names, "fields of entities and tasks that are not constraints; only copied to plan.csv"),
    "decay": FieldSpec(parse_amount, "problem `task` only: the share of its value that a task keeps per unit of time"),
    "preset": FieldSpec(parse_text, "problem `task` only: the rules to play under; default `plain`"),
    "slots": FieldSpec(parse_count, "problem `task` only: how many tasks are open at once"),
}

ENTITY_FIELDS = {
    "id": FieldSpec(parse_text, "its name"),
    "abilities": FieldSpec(parse_amounts, '{"electric": 1}, a list of amounts, or a list of names; default: 1 of each'),
    "x": FieldSpec(parse_number, "start position; `lon` is also accepted", 0.0),
    "y": FieldSpec(parse_number, "start position; `lat` is also accepted", 0.0),
    "available": FieldSpec(parse_window, "its shift: [from, to]"),
    "cost": FieldSpec(parse_amount, "cost per task served, in the same unit as `value`; default 0", 0.0),
    "place": FieldSpec(parse_count, "its row in `travel_times` (from 0), if several share a place"),
    "rate": FieldSpec(parse_amount, "benchmarks only: cost per unit of distance", 0.0),
}

TASK_FIELDS = {
    "id": FieldSpec(parse_text, "its name"),
    "needs": FieldSpec(
        parse_amounts, "the team's required total of each ability, or a list of names; default: one entity"
    ),
    "levels": FieldSpec(parse_amounts, "only entities with at least this much of an ability count towards its need"),
    "value": FieldSpec(parse_amount, "its priority: higher is more valuable or urgent; default 1", 1.0),
    "work": FieldSpec(parse_duration, "how long the team works there; 1 if no task gives it", 1.0),
    "x": FieldSpec(parse_number, "position; `lon` is also accepted", 0.0),
    "y": FieldSpec(parse_number, "position; `lat` is also accepted", 0.0),
    "time_window": FieldSpec(parse_window, "[from, to]: the work must start and end within it"),
    "arrival": FieldSpec(parse_time, "the earliest start", 0.0),
    "latest_start": FieldSpec(parse_time, "the latest start, such as the end of an appointment window"),
    "deadline": FieldSpec(parse_time, "the latest end"),
    "entity": FieldSpec(parse_names, "the entities that must take part: an id or a list"),
    "after": FieldSpec(parse_names, "the tasks that must end first: an id or a list"),
    "place": FieldSpec(parse_count, "its row in `travel_times`"),
    "rate": FieldSpec(parse_amount, "benchmarks only: cost per unit of distance", 0.0),
    "owner": FieldSpec(parse_text, "benchmarks only: an entity that cannot serve while the task is open"),
}

#: Alternative names for the position fields. Using them also marks the coordinates as geographic.
LONLAT_ALIASES = {"lon": "x", "lat": "y"}

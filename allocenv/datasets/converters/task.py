"""Convert the published task-allocation benchmarks to JSON."""

import ast
import csv
import json
import math
import re
from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from allocenv.core import Array
from allocenv.datasets.converters.common import Originals
from allocenv.datasets.converters.safe_pickle import NUMPY_ARRAYS, AllowedGlobals, Placeholder, load_pickle

MAKESPAN_DIGITS = 4

DCMRTA_METHODS = ("CTAS-D_300s", "OR-Tools", "REINFORCE_IA", "REINFORCE_LF")  # each has a CSV file of results
DCMRTA_GLOBALS: AllowedGlobals = {
    **NUMPY_ARRAYS,
    ("__main__", "TaskEnv"): Placeholder,
    ("numpy.random._pickle", "__generator_ctor"): Placeholder,
}

HETEROMRTA_VELOCITY = 0.2
CTASD_TIME_SCALE = 100  # the CTAS-D solver reports times in hundredths of the problem's time unit

N_MATERIAL_AGENTS = 100


def dcmrta_problems(originals: Originals) -> list[bytes]:
    """Return the DCMRTA routing problems, with the makespans that its authors report."""
    folder = next(iter(originals)).partition("/")[0]
    makespans = {method: _read_makespans(originals[f"{folder}/{method}.csv"]) for method in DCMRTA_METHODS}

    problems = []
    for path, content in originals.items():
        if not path.endswith(".pkl"):
            continue

        problem_id = path.rpartition("_")[2].removesuffix(".pkl")
        env = load_pickle(content, DCMRTA_GLOBALS)
        tasks = list(env.task_dic.values())
        robots = list(env.agent_dic.values())
        problems.append(
            {
                "id": int(problem_id),
                "n_agents": len(robots),
                "n_tasks": len(tasks),
                "depot": _to_json_value(env.depot["location"]),
                "task_xy": [_to_json_value(task["location"]) for task in tasks],
                "task_req": [_to_json_value(task["requirements"]) for task in tasks],
                "task_time": [_to_json_value(task["time"]) for task in tasks],
                "velocity": robots[0]["velocity"],
                "makespan": {method: round(makespans[method][problem_id], MAKESPAN_DIGITS) for method in makespans},
            }
        )
    return [json.dumps(problems).encode()]


def heteromrta_problems(originals: Originals) -> list[bytes]:
    """Return the HeteroMRTA routing problems, with the makespans of its reference solutions."""
    problems = []
    for path, content in originals.items():
        folder, _, file_name = path.rpartition("/")
        if file_name != "config.json":
            continue

        config = json.loads(content)
        robots = config["robots"].values()
        tasks = config["tasks"].values()
        problem: dict[str, Any] = {
            "id": int(folder.rpartition("_")[2]),
            "robot_xy": [[robot["pose"]["x"], robot["pose"]["y"]] for robot in robots],
            "robot_skill": [list(robot["skillset"].values()) for robot in robots],
            "task_xy": [[task["pos"]["x"], task["pos"]["y"]] for task in tasks],
            "task_need": [list(task["skillset"].values()) for task in tasks],
            "task_time": [task["duration"] for task in tasks],
            "velocity": HETEROMRTA_VELOCITY,
        }
        problem["reference_makespan"] = _reference_makespans(problem, originals, folder)
        problems.append(problem)
    return [json.dumps(problems).encode()]


def taskalloc_presets(originals: Originals) -> list[bytes]:
    """Extract the constant tables from the environments in arXiv 2407.00496, without running their code."""
    rbf, material, electric = (content.decode() for content in originals.values())
    presets = {
        "rbf": {
            "grid": 7,
            "horizon": 100,
            "slots": 5,
            "agents": assigned_list(rbf, "agent_type", occurrence=1),
            "tasks": assigned_list(rbf, "task_list"),
            "task_cells": assigned_list(rbf, "task_pos", dtype=int),
            "alt_agents_100": assigned_list(rbf, "agent_type"),
            "alt_tasks": assigned_list(rbf, "task_list", occurrence=1),
        },
        "material": {
            "grid": 100,
            "horizon": 150,
            "slots": 5,
            "agents": _material_agents().tolist(),
            "tasks": assigned_list(material, "task_list"),
        },
        "electric": {
            "horizon": 100,
            "slots": 5,
            "areas": assigned_list(electric, "task_property", occurrence=1),
            "alt_areas": assigned_list(electric, "task_property"),
            "convey_cost": assigned_list(electric, "convey_cost"),
            "request_order": assigned_list(electric, "task_list", dtype=int),
        },
    }
    return [json.dumps(presets, separators=(",", ":")).encode()]


def assigned_list(source: str, attribute: str, occurrence: int = 0, dtype: type = float) -> list[Any]:
    """Return the nested list of numbers that Python source assigns to `self.ATTRIBUTE`.

    Args:
        source: the Python source code. Commented-out assignments count too.
        attribute: the name after `self.`.
        occurrence: the index of the assignment, if there are several.
        dtype: the type of the numbers.
    """
    code = re.sub(r"^\s*#", "", source, flags=re.MULTILINE)
    assignments = list(re.finditer(rf"self\.{attribute} = (?:np\.array\()?(?=\[)", code))
    remainder = code[assignments[occurrence].end() :]

    literal = _leading_list_literal(remainder)

    values: list[Any] = np.array(ast.literal_eval(literal), dtype).tolist()
    return values


def _leading_list_literal(code: str) -> str:
    """Return the start of `code` up to and including the bracket that closes its opening bracket."""
    depth_changes = {"[": 1, "]": -1}
    depths = np.cumsum([depth_changes.get(character, 0) for character in code])
    return code[: np.flatnonzero(depths == 0)[0] + 1]


def makespan(problem: Mapping[str, Any], routes: Sequence[Sequence[int]]) -> float:
    """Return the time at which the last robot is back at its start.

    Args:
        problem: one problem in the format written by `heteromrta_problems`.
        routes: each robot's stops. Stop 0 is its start. Stop k is task k - 1, which begins once its team is there.

    Raises:
        ValueError: the robots wait for each other forever.
    """
    remaining_stops = [list(route[1:-1]) for route in routes]
    positions = list(problem["robot_xy"])
    free_times = [0.0] * len(routes)

    def arrival_time(robot: int, destination: Sequence[float]) -> float:
        return free_times[robot] + math.dist(positions[robot], destination) / float(problem["velocity"])

    while any(remaining_stops):
        stop, team = _next_ready_stop(remaining_stops)
        location = problem["task_xy"][stop - 1]
        end_time = max(arrival_time(robot, location) for robot in team) + problem["task_time"][stop - 1]

        for robot in team:
            positions[robot] = location
            free_times[robot] = end_time
            remaining_stops[robot].pop(0)

    return max(arrival_time(robot, start) for robot, start in enumerate(problem["robot_xy"]))


def _next_ready_stop(remaining_stops: Sequence[Sequence[int]]) -> tuple[int, list[int]]:
    """Return a stop that is next for every robot that visits it, together with those robots."""
    for stop in {stops[0] for stops in remaining_stops if stops}:
        team = [robot for robot, stops in enumerate(remaining_stops) if stop in stops]
        if all(remaining_stops[robot][0] == stop for robot in team):
            return stop, team
    raise ValueError("Expected feasible routes, got robots that wait for each other.")


def _reference_makespans(problem: Mapping[str, Any], originals: Originals, folder: str) -> dict[str, float]:
    """Return CTAS-D's reported results for a HeteroMRTA problem, and the makespans of the published routes."""
    report = originals[f"{folder}/results.yaml"].decode()
    report_fields = dict(re.findall(r"^  (timeCost|objBound): (.*)$", report, re.MULTILINE))
    makespans = {
        "CTASD_600s": float(report_fields["timeCost"]) / CTASD_TIME_SCALE,
        "CTASD_lower_bound": float(report_fields["objBound"]) / CTASD_TIME_SCALE,
    }

    for method in ("TACO", "SAS"):
        routes = load_pickle(originals[f"{folder}/{method.lower()}.solution"], allowed={})
        makespans[method] = makespan(problem, routes)
    return {method: round(value, MAKESPAN_DIGITS) for method, value in makespans.items()}


def _read_makespans(table: bytes) -> dict[str, float]:
    """Return the makespans in a DCMRTA CSV file by problem id. The id column has an empty header."""
    return {row[""]: float(row["makespan"]) for row in csv.DictReader(table.decode().splitlines())}


def _to_json_value(array: Array) -> object:
    """Return an array as nested lists without axes of length 1, or as a number."""
    return np.asarray(array).squeeze().tolist()


def _material_agents() -> Array:
    """Return the Material environment's agents, reproducing the original code's random draws.

    The columns are the cost, three abilities that sum to five times the cost, and the position (x, y).
    """
    rng = np.random.RandomState(0)
    costs = rng.randint(1, 15, N_MATERIAL_AGENTS)

    total_ability = 5 * costs
    first_ability = rng.randint(1, total_ability - 3)
    second_ability = rng.randint(1, total_ability - first_ability - 2)
    third_ability = total_ability - first_ability - second_ability

    positions = rng.randint(0, 100, (N_MATERIAL_AGENTS, 2))
    return np.column_stack([costs, first_ability, second_ability, third_ability, positions])

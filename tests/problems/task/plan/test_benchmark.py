"""`allocenv plan task` and `evaluate task`: files in, files out, nothing dropped in silence."""

import csv
import json
from pathlib import Path

import numpy as np
import pytest

from allocenv.core.solver import SolverOptions
from allocenv.problems.registry import solvers_of
from allocenv.problems.task.mission import build_mission
from allocenv.problems.task.plan.benchmark import IMPOSSIBLE, actions_to_plan
from allocenv.problems.task.plan.options import PlanOptions
from allocenv.problems.task.plan.planner import run_plan
from allocenv.problems.task.problem import Task
from allocenv.utils.errors import InputError

ENTITIES = "id,cost,ability_1,x,y\nann,1,4,0,0\nbob,8,4,0,0\n"
TASKS = "id,value,need_1,x,y\nroof,10,4,2,0\nmoon,99,50,0,0\n"


def test_a_plan_tells_when_each_leaves_and_arrives():
    """Distance 2, work 1: leaves at 0, arrives at 2, done at 3; 10 - 1."""
    mission = build_mission([1], [[4]], [10], [[4]], slots=1, task_xy=[[2, 0]])
    problem = Task.on(mission, action="entity")
    plan = actions_to_plan(problem, mission, np.array([[0, 0], *([problem.noop_action] * 3)]), source="here")
    (service,) = plan.services
    assert (service.starts, service.done, service.value, service.cost) == (2.0, 3.0, 10.0, 1.0)
    assert (service.team[0].leaves, service.team[0].arrives) == (0.0, 2.0)
    assert plan.net == 9.0


def test_a_plan_adds_up_to_what_the_environment_pays():
    problem = Task("rbf", n_entities=10, n_tasks=8, action="entity")
    mission = problem.sample_instance(np.random.default_rng(0))
    held = problem.for_instances([mission])
    solution = solvers_of(held)["greedy"].solver(held, mission, SolverOptions(10.0, np.random.default_rng(0)))
    plan = actions_to_plan(held, mission, solution.actions, source="here")
    assert plan.net == pytest.approx(-solution.objective)
    assert len(plan.services) + len(plan.unserved) == 8


def test_a_benchmark_is_planned_by_its_own_rules_only_where_it_is_named(tmp_path: Path, capsys):
    (tmp_path / "e.csv").write_text(ENTITIES)
    (tmp_path / "t.csv").write_text(TASKS)
    run_plan(tmp_path / "e.csv", tmp_path / "out", PlanOptions(tmp_path / "t.csv", seconds=0.3, preset="rbf"))
    told = capsys.readouterr().out
    assert "moon" in told
    assert "rules of the benchmark rbf" in told
    document = json.loads((tmp_path / "out" / "plan.json").read_text())
    assert document["net"] == pytest.approx(9.0)
    assert document["unserved"] == [{"task": "moon", "reason": IMPOSSIBLE}]
    lines = list(csv.DictReader((tmp_path / "out" / "plan.csv").open(encoding="utf-8-sig")))
    assert [(line["to"], line["entity"]) for line in lines] == [("roof", "ann")]
    assert (tmp_path / "out" / "plan.png").read_bytes().startswith(b"\x89PNG")


def test_wrong_input_is_told_in_one_line(tmp_path: Path):
    (tmp_path / "e.csv").write_text(ENTITIES)
    with pytest.raises(ValueError, match="--tasks"):
        run_plan(tmp_path / "e.csv", tmp_path / "out", PlanOptions())
    (tmp_path / "bad.json").write_text("{")
    with pytest.raises(InputError, match=r"bad\.json"):
        run_plan(tmp_path / "bad.json", tmp_path / "out", PlanOptions())

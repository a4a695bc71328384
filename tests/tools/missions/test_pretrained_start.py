"""On large missions without deadlines, the search starts from the pretrained agent's schedule."""

import json
from dataclasses import replace

import numpy as np
import pytest

from allocenv.problems.missions.instances.generators import dcmrta
from allocenv.tools.missions import planner
from allocenv.tools.missions.agent_schedule import MIN_TASKS_FOR_PRETRAINED, pretrained_schedule
from allocenv.tools.missions.pipeline import plan_missions


def robots(n_tasks=MIN_TASKS_FOR_PRETRAINED):
    return dcmrta(np.random.default_rng(0), 10, n_tasks)


@pytest.mark.parametrize(
    ("routing", "seconds"),
    [
        (robots(MIN_TASKS_FOR_PRETRAINED - 1), 1.0),
        (replace(robots(), latest_end=np.full(MIN_TASKS_FOR_PRETRAINED, 1e3)), 1.0),
        (replace(robots(), shift=np.tile([0.0, 1e3], (10, 1))), 1.0),
        (replace(robots(), objective="travel"), 1.0),
        (robots(), 1e-3),
    ],
    ids=["small", "deadlines", "shifts", "travel", "no time"],
)
def test_the_agent_is_left_out_where_it_does_not_help(routing, seconds):
    assert pretrained_schedule(routing, seconds, seed=0) is None


@pytest.mark.slow
def test_the_plan_of_a_large_mission_ends_earlier_with_the_agent(tmp_path, monkeypatch):
    routing = dcmrta(np.random.default_rng(0), 20, 200)
    entities = [
        {"id": f"robot {index}", "abilities": [1], "x": x, "y": y}
        for index, (x, y) in enumerate(routing.start_xy.tolist())
    ]
    tasks = [
        {"id": f"task {index}", "needs": routing.need[index].tolist(), "x": x, "y": y, "work": routing.duration[index]}
        for index, (x, y) in enumerate(routing.task_xy.tolist())
    ]
    path = tmp_path / "mission.json"
    path.write_text(json.dumps({"entities": entities, "tasks": tasks}))

    with_agent = plan_missions(path, preset="dcmrta", seconds=0.6).document
    monkeypatch.setattr(planner, "pretrained_schedule", lambda *arguments: None)
    from_rules = plan_missions(path, preset="dcmrta", seconds=0.6).document
    monkeypatch.setattr(planner, "best_rule_schedule", lambda *arguments: None)
    search_alone = plan_missions(path, preset="dcmrta", seconds=0.6).document

    assert with_agent.makespan < 0.95 * search_alone.makespan
    assert with_agent.makespan < from_rules.makespan < search_alone.makespan

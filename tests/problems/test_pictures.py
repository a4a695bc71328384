"""The picture of an episode names the latest decision, and highlights it where it happened."""

import json

import numpy as np
import pytest
from matplotlib.colors import to_hex, to_rgb
from matplotlib.patches import FancyArrowPatch

import allocenv
from allocenv.core.batch import Batch
from allocenv.core.reporting.charts import DECIDED, GAINED
from allocenv.heuristics import random_legal
from allocenv.problems.budget.reward import MIN_GROUP
from allocenv.utils.display.plotting import to_pixels


def start(name, **params):
    batch = Batch(allocenv.make(name, **params).problem, 1)
    batch.reset(seed=0)
    return batch


def play(batch, n_steps):
    """Take random actions, and return the last one."""
    policy = random_legal(np.random.default_rng(0))
    for _ in range(n_steps):
        action = policy(batch).copy()
        batch.step(action)
    return action[0]


def draw(batch):
    return batch.problem.render_figure(batch.state, 0)


def decision_of(figure):
    return figure.texts[1].get_text()


def boxes_of(axes, colour, part="facecolor"):
    """Return the extent of each rectangle whose face or edge has this colour."""
    boxes = []
    for collection in axes.collections:
        colours = getattr(collection, f"get_{part}")()
        for i, path in enumerate(collection.get_paths()):
            if len(colours) and to_hex(colours[i % len(colours)]) == colour:
                boxes.append(path.get_extents())
    return boxes


def test_the_vm_that_has_moved_is_highlighted_on_its_new_machine():
    batch = start("vm", n_pms=8, source="roomy")
    play(batch, 4)
    machines_before = batch.state.model.alloc.bin_of[0].copy()
    vm, placement = play(batch, 1)
    target = placement // batch.problem.sizes.variants

    figure = draw(batch)

    (axes,) = figure.axes
    centres = axes.get_xticks()
    assert f"from machine {machines_before[vm]} to machine {target}." in decision_of(figure)
    assert {np.abs(centres - box.x0 - 0.5).argmin() for box in boxes_of(axes, DECIDED)} == {target}


@pytest.mark.parametrize(("objective", "boxes_per_chunk"), [("cpu:16", 1), ("cpu:32x2", 2)])
def test_the_room_that_is_drawn_is_the_room_that_the_objective_counts(objective, boxes_per_chunk):
    batch = start("vm", n_pms=60, source="roomy", objective=objective)

    boxes = boxes_of(draw(batch).axes[0], GAINED)

    assert len(boxes) == boxes_per_chunk * batch.state.model.n_chunks[0, 0] > 0


@pytest.mark.slow
def test_the_last_request_is_marked_on_the_device_that_holds_it():
    batch = start("storage")
    requests = batch.problem.setup_of(batch.state, 0).trace.requests
    model = batch.state.model
    policy = random_legal(np.random.default_rng(0))

    devices = set()
    while len(devices) < 2:
        page = requests.first_page[model.next_request[0]]
        batch.step(policy(batch))
        device = model.alloc.bin_of[0, page]
        if device not in devices:
            lanes = draw(batch).axes[0]
            assert lanes.lines[0].get_xydata()[0] == pytest.approx([page + 0.5, lanes.get_yticks()[device]])
        devices.add(device)


def test_arrows_lead_to_the_task_whose_team_has_just_been_sent():
    batch = start("task")
    slot = int(batch.observe().slot_mask[0].argmax())
    model = batch.state.model
    task = model.bin_task[0, slot]
    batch.step(np.array([[slot, slot]], np.int32))

    figure = draw(batch)

    (arrow,) = figure.axes[0].findobj(FancyArrowPatch)  # all entities start at one place
    assert f"a team of {model.alloc.n_held[0, slot]} to task {task}." in decision_of(figure)
    assert arrow.get_edgecolor()[:3] == to_rgb(DECIDED)
    assert arrow._posA_posB[1] == tuple(model.task_xy[0, task])


def test_the_values_and_costs_of_finished_tasks_add_up_to_the_earnings():
    batch = start("task")
    play(batch, 15)

    model = batch.state.model
    assert model.paid_value.sum() - model.paid_cost.sum() == pytest.approx(model.net_value[0])
    assert model.n_done[0] > 0


def test_the_last_task_of_a_mission_is_highlighted_in_the_timelines_of_its_team():
    batch = start("missions")
    task, _ = play(batch, 5)

    boxes = boxes_of(draw(batch).axes[-1], DECIDED)

    schedule = batch.state.schedule
    assert [round(box.y0) for box in boxes] == np.flatnonzero(schedule.team[0, task]).tolist()
    assert {box.x0 for box in boxes} == {schedule.task_start[0, task]}


def test_the_last_group_of_rollouts_is_outlined():
    batch = start("budget")
    slot, placement = play(batch, 3)

    figure = draw(batch)

    (box,) = boxes_of(figure.axes[-1], DECIDED, "edgecolor")
    rates = batch.state.rates[0, batch.state.offered[0]].mean(axis=1)
    assert (box.x0, box.height) == ((rates < rates[slot]).sum(), MIN_GROUP + placement)
    assert f"for prompt {batch.state.offered[0, slot]};" in decision_of(figure)


def test_the_question_that_got_the_last_sample_is_outlined():
    batch = start("voting", first_round=False)
    for question in (3, 7, 7, 7, 3):
        batch.step(np.array([[0, question]], np.int32))

    figure = draw(batch)

    (box,) = boxes_of(figure.axes[0], DECIDED, "edgecolor")
    assert box.height == 2
    assert "for question 3," in decision_of(figure)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "params"),
    [
        ("vm", {"n_pms": 1000}),
        ("vm", {"n_pms": 10, "objective": "pending"}),
        ("storage", {"mode": "migration", "devices": "H,M,L"}),
        ("task", {"preset": "almighty"}),
        ("budget", {"prompts": 1}),
    ],
)
def test_unusual_episodes_are_drawn_at_the_usual_size(name, params):
    batch = start(name, **params)
    first_frame = to_pixels(draw(batch))
    play(batch, 2)

    assert first_frame.shape == to_pixels(draw(batch)).shape == (528, 880, 3)


@pytest.mark.parametrize("problem", ["task", "missions"])
def test_tasks_have_the_names_of_the_users_file(problem, tmp_path):
    for day, name in enumerate(["school", "bakery"]):
        tasks = [{"id": name, "x": 3 + day, "y": 4, "work": 5, "value": 100}]
        (tmp_path / f"{day}.json").write_text(json.dumps({"entities": [{"id": "a"}], "tasks": tasks}))
    batch = start(problem, source=str(tmp_path))
    batch.load([dict(batch.problem.instance_set("test")).popitem()[1]])

    batch.step(np.zeros((1, 2), np.int32))
    figure = draw(batch)

    labels = [label.get_text() for label in figure.axes[-1].get_yticklabels()]
    assert "bakery (0)" in " ".join([decision_of(figure), *labels])

"""Plans for mission files keep every rule of the file, and give a reason for each task that is not served."""

import json

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from typer.testing import CliRunner

from allocenv.cli.app import app
from allocenv.problems.missions.instances.example import example_mission
from allocenv.problems.missions.readers.fields import ENTITY_FIELDS, MISSION_FIELDS, TASK_FIELDS
from allocenv.problems.missions.readers.mission import read_mission_file
from allocenv.tools.missions.document import plan_json
from allocenv.tools.missions.figure import plan_figure
from allocenv.tools.missions.pipeline import plan_missions
from allocenv.utils.errors import InputError
from tests.reference.mission_judge import Judge, most_value
from tests.support.notes import words
from tests.support.paths import DOCS
from tests.support.random_missions import drawn_mission

PEOPLE = {"Ana": (1, 0), "Ben": (1, 0), "Cleo": (0, 1), "Dan": (0, 1), "Eve": (1, 1)}
JOBS = {  # electricians, plumbers, x, y, minutes
    "boiler": (0, 1, 5, 3, 60),
    "panel": (1, 0, -4, 6, 45),
    "heatpump": (1, 1, 8, -2, 120),
    "rewire": (2, 0, -7, -5, 180),
    "office": (1, 2, 2, 9, 150),
    "shop": (1, 0, 10, 4, 30),
    "clinic": (0, 1, -3, -9, 90),
    "school": (2, 1, 6, 7, 200),
}


def town(entity=None, task=None, **settings):
    """Return a mission of five technicians and eight jobs.

    `entity` and `task` are further fields for all entities or tasks, or a mapping from ids to such fields.
    """
    people = [{"id": name, "abilities": list(abilities), "x": 0, "y": 0} for name, abilities in PEOPLE.items()]
    jobs = []

    for name, (electricians, plumbers, x, y, minutes) in JOBS.items():
        jobs.append({"id": name, "needs": [electricians, plumbers], "x": x, "y": y, "work": minutes})

    add_fields(people, entity or {})
    add_fields(jobs, task or {})
    return {"entities": people, "tasks": jobs, **settings}


def add_fields(records, fields):
    is_keyed_by_id = any(isinstance(value, dict) for value in fields.values())
    for record in records:
        record.update(fields.get(record["id"], {}) if is_keyed_by_id else fields)


def one_person(tasks, **mission):
    start = {axis: 0 for axis in "xy" if axis in tasks[0]}
    return {"entities": [{"id": "Tom", **start}], "tasks": tasks, **mission}


def checked_plan(mission, folder, seconds=0.3, **options):
    """Return the content of plan.json and the notes, after checking that the plan is legal and complete."""
    path = folder / "mission.json"
    path.write_text(json.dumps(mission))
    result = plan_missions(path, seconds=seconds, **options)
    plan = json.loads(plan_json(result.document))

    judge = Judge(mission)
    assert judge.faults(plan) == []
    assert [entry["task"] for entry in plan["unserved"] if judge.fits(plan, entry["task"])] == []

    return plan, tuple(note.text for note in result.notes)


def teams(plan):
    return {entry["task"]: {member["entity"] for member in entry["team"]} for entry in plan["tasks"]}


def reasons(plan):
    return {entry["task"]: entry["reason"] for entry in plan["unserved"]}


@pytest.mark.slow
def test_a_day_of_technicians_is_short(tmp_path):
    plan, _ = checked_plan(town(), tmp_path, 1.0)
    assert len(plan["tasks"]) == 8
    assert plan["makespan"] < 430


@pytest.mark.slow
def test_a_required_entity_is_in_the_team(tmp_path):
    plan, _ = checked_plan(town(task={"panel": {"entity": "Ben"}, "office": {"entity": ["Ben", "Eve"]}}), tmp_path)
    assert teams(plan)["panel"] == {"Ben"}
    assert teams(plan)["office"] >= {"Ben", "Eve"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("mission", "served"),
    [
        (town(task={"time_window": [0, 60]}), {"panel", "shop"}),
        (town(task={"deadline": 60}), {"panel", "shop"}),
        (town(entity={"available": [0, 60]}), {"panel", "shop"}),
        (town(horizon=60), {"panel", "shop"}),
        (town(horizon=60, return_home=True), {"panel", "shop"}),
        (town(horizon=55, return_home=True), {"shop"}),
    ],
)
def test_time_limits_are_kept_and_unserved_tasks_have_a_reason(mission, served, tmp_path):
    plan, _ = checked_plan(mission, tmp_path)
    assert set(teams(plan)) == served
    assert "188.60 at the earliest" in reasons(plan)["rewire"]


def test_journeys_home_are_in_every_output_and_a_far_task_does_not_squash_the_map(tmp_path):
    jobs = [{"id": "near", "x": 3, "y": 4, "work": 10}, {"id": "far", "x": 9000, "y": 0, "work": 1}]
    (tmp_path / "m.json").write_text(json.dumps(one_person(jobs, return_home=True, horizon=50)))
    result = plan_missions(tmp_path / "m.json", out=tmp_path, seconds=0.1)
    message = str(result)

    assert "the last ends at 15.00; all are home at 20.00" in message
    assert "on the way home" in message
    assert json.loads((tmp_path / "plan.json").read_text())["returns"] == [
        {"entity": "Tom", "leaves": 15, "arrives": 20}
    ]
    assert (tmp_path / "plan.csv").read_text("utf-8-sig").splitlines() == [
        "entity,from,to,leaves,way,arrives,starts,done,with",
        "Tom,start,near,0,5,5,5,15,",
        "Tom,near,home,15,5,20,,,",
    ]

    when, where = plan_figure(result.document, {"Tom": (0, 0)}, {"near": (3, 4), "far": (9000, 0)}).axes
    assert when.get_xlim()[1] >= 20
    assert where.get_xlim()[1] < 10
    assert {text.get_text() for text in where.texts} == {"near", "far"}


def test_longitudes_and_latitudes_give_distances_in_kilometres(tmp_path):
    van = {"id": "van", "x": 18.42, "y": -33.93}
    stop = {"id": "Stellenbosch", "x": 18.86, "y": -33.93, "work": 30}
    plan, notes = checked_plan({"entities": [van], "tasks": [stop], "coordinates": "lonlat", "speed": 1}, tmp_path)

    assert plan["travel"] == pytest.approx(1.3 * 40.6, abs=0.1)  # the road factor times the straight line
    assert notes == ()

    # Without `coordinates`, they could be points on a plane.
    path = tmp_path / "mission.json"
    text = json.dumps({"entities": [van], "tasks": [stop], "speed": 1})
    path.write_text(text)
    with pytest.raises(InputError, match="call them lon and lat"):
        plan_missions(path, seconds=0.1)

    # The field names `lon` and `lat` need no note.
    path.write_text(text.replace('"x"', '"lon"').replace('"y"', '"lat"'))
    result = plan_missions(path, seconds=0.1)

    assert result.document.travel == pytest.approx(plan["travel"])
    assert result.notes == ()


def test_a_travel_matrix_is_used_and_one_of_the_wrong_size_refused(tmp_path):
    tasks = [{"id": "a", "work": 10}, {"id": "b", "work": 10}]
    matrix = [[0, 30, 5], [30, 0, 7], [5, 8, 0]]
    plan, notes = checked_plan(one_person(tasks, travel_times=matrix, speed=2), tmp_path)

    assert [entry["starts"] for entry in plan["tasks"]] == [5, 23]  # b, then a by 8
    assert "speed: not used" in notes[0]
    with pytest.raises(InputError, match=r"travel_times: found '2 x 2 numbers', expected 3 x 3"):
        checked_plan(one_person(tasks, travel_times=[[0, 1], [1, 0]]), tmp_path)


def test_levels_do_not_add_up(tmp_path):
    people = [{"id": f"novice {i}", "abilities": {"volts": 1}} for i in range(3)]
    expert = {"id": "expert", "abilities": {"volts": 3}, "cost": 9}
    job = {"id": "line", "needs": {"volts": 3}}

    assert len(teams(checked_plan({"entities": [*people, expert], "tasks": [job]}, tmp_path)[0])["line"]) == 3

    job["levels"] = {"volts": 3}
    assert teams(checked_plan({"entities": [*people, expert], "tasks": [job]}, tmp_path)[0])["line"] == {"expert"}

    plan, _ = checked_plan({"entities": people, "tasks": [job]}, tmp_path)
    assert reasons(plan) == {"line": "nobody has volts of level 3 or more"}


def test_a_task_too_large_for_the_fleet_is_left_out_with_its_successor(tmp_path):
    crews = [{"id": f"crew {i}", "abilities": [1]} for i in range(5)]
    fires = [{"id": "large", "value": 100, "needs": [6]}, {"id": "small", "needs": [2]}]
    fires.append({"id": "clean up", "needs": [1], "after": "large"})
    plan, _ = checked_plan({"entities": crews, "tasks": fires}, tmp_path)

    assert len(teams(plan)["small"]) == 2
    assert reasons(plan) == {
        "large": "it needs 6 of ability 1, and all 5 entities together have 5",
        "clean up": "it comes after large, which is not served",
    }


def test_a_missing_ability_leaves_out_only_its_task(tmp_path):
    people = [{"id": "Ana", "abilities": {"electric": 1}}, {"id": "Ben", "abilities": {"plumbing": 1}}]
    jobs = [{"id": "panel", "needs": {"electric": 1}}, {"id": "roof", "needs": {"crane": 1}}]
    plan, _ = checked_plan({"entities": people, "tasks": jobs}, tmp_path)

    assert teams(plan) == {"panel": {"Ana"}}
    assert reasons(plan) == {"roof": "nobody has crane"}


def test_names_of_abilities_mean_one_of_each(tmp_path):
    people = [{"id": "Ana", "abilities": ["electric", "plumbing"]}, {"id": "Ben", "abilities": "plumbing"}]
    mission = {"entities": people, "tasks": [{"id": "panel", "needs": ["electric"]}]}
    (tmp_path / "mission.json").write_text(json.dumps(mission))
    file = read_mission_file(tmp_path / "mission.json")

    assert file.abilities == ("electric", "plumbing")
    assert [row["abilities"] for row in file.entities] == [[1, 1], [0, 1]]
    assert file.tasks[0]["needs"] == [1, 0]


@pytest.mark.parametrize(
    ("mission", "remark"),
    [
        (town(coordinates="lonlat", horizon=480), "speed: none given; assuming 1 km per unit of time"),
        (town(coordinates="lonlat", horizon=480, speed=50), "if times are in minutes, 50 km/h is 0.83"),
        (town(coordinates="lonlat", horizon=480, speed=0.8), ""),
    ],
)
def test_assumptions_about_the_file_are_reported(mission, remark, tmp_path):
    (tmp_path / "mission.json").write_text(json.dumps(mission))
    notes = plan_missions(tmp_path / "mission.json", seconds=0.05).notes

    assert remark in words(notes)
    assert bool(notes) == bool(remark)


def test_one_job_follows_another(tmp_path):
    plan, _ = checked_plan(town(task={"rewire": {"after": "panel"}}), tmp_path)
    assert len(plan["tasks"]) == 8
    with pytest.raises(InputError, match=r"after: found .*'panel' after 'rewire'"):
        checked_plan(town(task={"rewire": {"after": "panel"}, "panel": {"after": ["rewire"]}}), tmp_path)


def test_urgent_jobs_come_first_and_are_kept_where_not_all_fit(tmp_path):
    jobs = [{"id": str(v), "value": v, "x": x, "work": 60} for v, x in ((1, -8), (10, -5), (5, -2), (3, 1), (8, 4))]
    plan, _ = checked_plan(one_person(jobs), tmp_path)

    assert [entry["task"] for entry in plan["tasks"]] == ["10", "8", "5", "3", "1"]

    plan, _ = checked_plan(one_person(jobs, horizon=150), tmp_path)
    assert set(teams(plan)) == {"10", "8"}
    assert plan["value"] == plan["bound"] == 18
    assert "worth more" in reasons(plan)["5"]


def test_the_reason_for_an_unserved_task_suggests_remedies(tmp_path):
    jobs = [{"id": "a", "value": 9, "work": 60, "time_window": [0, 60]}, {"id": "b", "work": 60, "deadline": 90}]
    people = [{"id": "Ana", "abilities": ["gas"], "available": [0, 140]}]
    message = reasons(checked_plan({"entities": people, "tasks": jobs}, tmp_path)[0])["b"]

    assert message.endswith("it would fit at 60.00 (outside its time window), or at 0.00 with 1 more gas")

    jobs[1]["deadline"] = 500
    people[0]["available"] = [0, 100]
    message = reasons(checked_plan({"entities": people, "tasks": jobs}, tmp_path)[0])["b"]

    assert message.endswith("it would fit at 0.00 with 1 more gas, or if Ana worked until 120.00")

    people = [person | {"x": 0, "y": 0} for person in people]
    far = {"entities": people, "tasks": [{"id": "far", "x": 50, "y": 0}], "return_home": True}
    assert (
        "Ana would be home at 101.00, but is only available until 100.00"
        in reasons(checked_plan(far, tmp_path)[0])["far"]
    )


@pytest.mark.slow
def test_replanning_keeps_started_work_and_spares_the_absent(tmp_path):
    mission = town(return_home=True)
    before, _ = checked_plan(mission, tmp_path, 0.5)
    (tmp_path / "plan.json").write_text(json.dumps(before))
    absent_entity = next(
        name for entry in before["tasks"] if entry["starts"] > 100 for name in teams(before)[entry["task"]]
    )
    mission["tasks"].append({"id": "urgent", "needs": [0, 1], "x": 1, "y": 1, "work": 30, "latest_start": 200})
    after, notes = checked_plan(mission, tmp_path, 1.0, current=tmp_path / "plan.json", now=100, absent=[absent_entity])

    assert "urgent" in teams(after)
    assert "previously planned tasks" in notes[-1]

    now = {entry["task"]: entry for entry in after["tasks"]}
    for entry in before["tasks"]:
        if entry["starts"] < 100:
            assert teams(after)[entry["task"]] == teams(before)[entry["task"]]
            assert now[entry["task"]]["starts"] == entry["starts"]
        elif entry["task"] in now:
            assert min(member["leaves"] for member in now[entry["task"]]["team"]) >= 100
            assert absent_entity not in teams(after)[entry["task"]]


@pytest.mark.slow
def test_replanning_an_unchanged_day_changes_nothing(tmp_path):
    before, _ = checked_plan(town(return_home=True), tmp_path, 0.5)
    (tmp_path / "plan.json").write_text(json.dumps(before))

    unchanged, _ = checked_plan(town(return_home=True), tmp_path, 0.5, current=tmp_path / "plan.json", now=100)
    assert teams(unchanged) == teams(before)
    assert [entry["starts"] for entry in unchanged["tasks"]] == pytest.approx(
        [entry["starts"] for entry in before["tasks"]]
    )


def replan(mission, folder, now, absent=()):
    """Replace the plan in the folder by one made at the time `now`. Return the starts and the notes."""
    (folder / "mission.json").write_text(json.dumps(mission))
    result = plan_missions(folder / "mission.json", seconds=0.3, current=folder / "plan.json", now=now, absent=absent)
    (folder / "plan.json").write_text(plan_json(result.document))

    plan = json.loads(plan_json(result.document))
    assert Judge(mission).faults(plan) == []

    return {task["task"]: task["starts"] for task in plan["tasks"]}, tuple(note.text for note in result.notes)


@pytest.mark.parametrize(("now", "is_over"), [(59, False), (720, True)])
def test_replanning_after_the_end_of_the_day_gets_a_caution(now, is_over, tmp_path):
    mission = one_person([{"id": "far", "x": 30, "work": 30}])
    plan, _ = checked_plan(mission, tmp_path)
    (tmp_path / "plan.json").write_text(json.dumps(plan))

    _, notes = replan(mission, tmp_path, now)

    assert any("finished at 60.00, so nothing is left to plan" in note for note in notes) == is_over


def test_an_entity_that_has_gone_home_starts_from_there(tmp_path):
    tasks = [{"id": "far", "x": 30, "work": 30}]
    plan, _ = checked_plan(one_person(tasks, return_home=True), tmp_path)
    (tmp_path / "plan.json").write_text(json.dumps(plan))
    tasks.append({"id": "urgent", "x": 31, "work": 30})

    for now in 70, 200, 205:  # on the way home, at home, and on the way to the urgent task
        starts, _ = replan(one_person(tasks, return_home=True), tmp_path, now)
        assert starts == {"far": 30, "urgent": pytest.approx(max(90, min(now, 200)) + 31)}
        if now == 70:
            (tmp_path / "plan.json").write_text(json.dumps(plan))


def test_a_journey_to_a_cancelled_task_is_finished_and_absence_persists(tmp_path):
    people = [{"id": name, "abilities": [1], "x": 0} for name in ("Ana", "Ben")]
    mission = {"entities": people, "tasks": [{"id": "both", "x": 60, "needs": [2]}]}
    plan, _ = checked_plan(mission, tmp_path)
    (tmp_path / "plan.json").write_text(json.dumps(plan))
    mission["tasks"].append({"id": "office", "x": 0, "needs": [1]})
    starts, notes = replan(mission, tmp_path, 50, ["Ben"])

    assert starts == {"office": 120}
    assert "left out: both" in notes[-1]

    mission["tasks"].append({"id": "urgent", "x": 0, "needs": [1], "value": 9})
    starts, notes = replan(mission, tmp_path, 55)

    assert min(starts.values()) == 120
    assert "still absent" in notes[-1]
    assert "Ben" in notes[-1]


def test_one_overrun_reassigns_only_one_other_task(tmp_path):
    people = [{"id": name} for name in ("Ana", "Ben")]
    tasks = [{"id": f"{i}", "work": 30, "time_window": [40 * i, 40 * i + 300], "entity": "Ana"} for i in range(4)]
    plan, _ = checked_plan({"entities": people, "tasks": tasks}, tmp_path)
    (tmp_path / "plan.json").write_text(json.dumps(plan))
    tasks[0]["work"] = 60

    for task in tasks[1:]:
        del task["entity"]

    starts, notes = replan({"entities": people, "tasks": tasks}, tmp_path, 20)
    assert starts == {"0": 0, "1": 40, "2": 80, "3": 120}
    assert "0 start at a different time; with a different team: 1 (Ben)" in notes[-1]


def test_a_substitute_keeps_the_planned_times(tmp_path):
    people = [{"id": name} for name in ("Ana", "Ben")]
    tasks = [{"id": f"{i}", "work": 30, "time_window": [40 * i, 40 * i + 300], "entity": "Ana"} for i in range(4)]
    plan, _ = checked_plan({"entities": people, "tasks": tasks}, tmp_path)
    del plan["checksum"]
    plan["tasks"][2]["starts"] += 7

    for journey in plan["tasks"][2]["team"]:
        journey["leaves"] = journey["arrives"] = 87

    (tmp_path / "plan.json").write_text(json.dumps(plan))
    for task in tasks[1:]:
        del task["entity"]

    assert replan({"entities": people, "tasks": tasks}, tmp_path, 20, ["Ana"])[0] == {
        "0": 0,
        "1": 40,
        "2": 87,
        "3": 120,
    }


def test_abilities_of_tables_match_by_name(tmp_path):
    (tmp_path / "e.csv").write_text("id,ability_electric,ability_plumbing\nelectrician,1,0\nplumber,0,1\n")
    (tmp_path / "t.csv").write_text("id,value,need_plumbing,need_electric,time_window\nburst pipe,10,1,0,5;9\n")
    plan = plan_missions(tmp_path / "e.csv", tasks=tmp_path / "t.csv", seconds=0.1).document

    assert [(entry.starts, entry.team[0].entity) for entry in plan.services] == [(5.0, "plumber")]

    (tmp_path / "t.csv").write_text("id,need_plumming\nburst pipe,1\n")
    with pytest.raises(InputError, match=r"found 'plumming'.* did you mean 'plumbing'"):
        plan_missions(tmp_path / "e.csv", tasks=tmp_path / "t.csv")


EXCEL = (
    "id;lon;lat;available;ability_WP;ability_Lift\nMüller, Jörg;7,5;47,5;07:00-16:00;1;\nFäh;7,5;47,5;7:30-16:00;;1",
    "id;Kunde;lon;lat;work;time_window;need_WP;Preis\n1;Hôtel;7,5;47,5;45;8:00-12:00;1;1,50\n;;;;;;;\n"
    "2;Büro;7,5;47,5;30;;;",
)


def test_the_csv_keeps_the_conventions_of_a_german_excel_export(tmp_path):
    (tmp_path / "e.csv").write_bytes(EXCEL[0].encode("utf-8-sig"))
    (tmp_path / "t.csv").write_bytes(EXCEL[1].encode("utf-16"))
    options = {"seconds": 0.1, "return_home": True, "carry": ["Kunde", "Preis"]}
    plan_missions(tmp_path / "e.csv", tasks=tmp_path / "t.csv", out=tmp_path, **options)

    assert (tmp_path / "plan.csv").read_text("utf-8-sig").splitlines() == [
        "entity;from;to;leaves;way;arrives;starts;done;with;Kunde;Preis",
        "Müller, Jörg;start;2;07:00;0;07:00;07:00;07:30;;Büro;",
        "Müller, Jörg;2;1;08:00;0;08:00;08:00;08:45;;Hôtel;1,50",
        "Müller, Jörg;1;home;08:45;0;08:45;;;;;",
    ]


def test_a_task_without_needs_takes_anyone(tmp_path):
    mission = town(task={"panel": {"entity": "Cleo"}})
    for job in mission["tasks"][:2]:
        del job["needs"]

    plan, _ = checked_plan(mission, tmp_path)
    assert len(teams(plan)["boiler"]) == 1
    assert teams(plan)["panel"] == {"Cleo"}


@pytest.mark.parametrize(
    ("mission", "message"),
    [
        (town(horizont=480), "field: found 'horizont'.* did you mean 'horizon'"),
        (town(task={"duration": 5}), r"tasks\[0\]: found 'duration'.* did you mean 'work'"),
        (town(entity={"skils": 5}), r"entities\[0\]: found 'skils'"),
        (town(task={"panel": {"entity": "Bem"}}), "found 'Bem'.* did you mean 'Ben'"),
        (town(task={"panel": {"after": "boilr"}}), "found 'boilr'.* did you mean 'boiler'"),
        (town(task={"panel": {"id": "boiler"}}), r"found 'boiler', expected a unique id; tasks\[0\] has it too"),
        (town(task={"time_window": [60, 0]}), "the earlier one first"),
        (town(speed=0), "speed: found 0"),
        (town(task={"panel": {"time_window": "08:00-10:77"}}), "found '10:77', expected a time such as 08:30"),
        (town(task={"panel": {"needs": {"1": 1}, "time_windw": [0, 5]}}), "did you mean 'time_window'"),
        (town(task={"panel": {"id": None}}), r"tasks\[1\], id: found None, expected a name, like the other records"),
        ({"entities": [{"abilities": {"WP": 1}}], "tasks": [{"needs": {"wps": 1}}]}, "did you mean 'WP'"),
        ({"entities": [{"abilities": {"WP": 1}}], "tasks": [{"WP": 1}]}, "expected the name need_WP"),
        (town(task={"panel": {"needs": {"1": 1, "3": 1}}}), "an ability that an entity has: 1, 2"),
        (one_person([{"id": "b", "x": 5, "y": 1}, {"id": "a", "x": 5}]), "found {'x': 5.0}, expected both"),
        (town(task={"priority": 1}), r"did you mean 'value' \(its priority: .*valuable or urgent"),
        (town(task={"owner": "Ana"}), "only with benchmark rules"),
        (town(entity={"place": 0}), "only together with travel_times"),
    ],
)
def test_an_invalid_file_is_refused_with_the_reason(mission, message, tmp_path):
    with pytest.raises(InputError, match=message):
        checked_plan(mission, tmp_path)


def test_names_are_printed_as_they_are_within_a_hundred_columns(tmp_path):
    names = ("[/b] x", "[prod] web-1", "$x_1$", "a long name " * 12)
    jobs = [{"id": name, "after": []} for name in names] + [{"id": "[bold]late", "deadline": 0}]
    (tmp_path / "m.json").write_text(json.dumps({"entities": [{"id": "[red]Tom"}], "tasks": jobs}))
    result = CliRunner().invoke(
        app, ["plan", "missions", "--input", str(tmp_path / "m.json"), "--seconds", "0.1", "--out", str(tmp_path)]
    )

    assert result.exit_code == 0, result.output
    for name in (*names[:3], "[red]Tom", "[bold]late"):
        assert name in result.output

    table = result.output.split("tasks served")[0].splitlines()[:-1]
    assert max(map(len, table)) <= 100


def test_the_example_is_a_mission_that_can_be_planned(tmp_path):
    for n in (1, 2, 12, 30):
        checked_plan(example_mission(np.random.default_rng(n), 1 + n // 2, n), tmp_path, 0.1)


@pytest.mark.slow
@settings(max_examples=30)
@given(st.integers(0, 2**32))
def test_plans_of_any_mission_are_legal_and_leave_out_nothing_that_fits(tmp_path_factory, seed):
    checked_plan(drawn_mission(np.random.default_rng(seed), 8, 20), tmp_path_factory.mktemp("m"), 0.02)


@pytest.mark.slow
@settings(max_examples=15)
@given(st.integers(0, 2**32))
def test_no_plan_of_a_tiny_mission_is_worth_more(tmp_path_factory, seed):
    mission = drawn_mission(np.random.default_rng(seed), 3, 4)
    plan, _ = checked_plan(mission, tmp_path_factory.mktemp("m"), 0.1)
    assert plan["value"] == pytest.approx(most_value(mission))


def test_help_and_manual_describe_every_field():
    manual = (DOCS / "reference" / "plan_missions.md").read_text("utf-8")
    message = CliRunner().invoke(app, ["plan", "missions", "--help"]).output

    for fields in (MISSION_FIELDS, ENTITY_FIELDS, TASK_FIELDS):
        for name, spec in fields.items():
            assert f"| `{name}` | {spec.description} |" in manual
            assert f"{name}: {spec.description}" in message


def test_too_large_a_time_limit_is_rejected_with_the_maximum(tmp_path):
    with pytest.raises(ValueError, match="`seconds`: expected a positive number up to 1,000,000"):
        plan_missions(tmp_path / "mission.json", seconds=1e7)


def test_a_delayed_member_joins_its_waiting_team_from_where_it_is(tmp_path):
    people = [{"id": name, "abilities": [1], "x": 0} for name in ("Ana", "Ben")]
    tasks = [
        {"id": "first", "x": 1, "needs": [1], "work": 1, "entity": "Ana", "latest_start": 1},
        {"id": "on_the_way", "x": 19, "needs": [1], "work": 1, "entity": "Ana"},
        {"id": "both", "x": 20, "needs": [2], "work": 1},
    ]
    plan, _ = checked_plan({"entities": people, "tasks": tasks}, tmp_path)
    (tmp_path / "plan.json").write_text(json.dumps(plan))
    tasks[0]["work"] = 49

    starts, _ = replan({"entities": people, "tasks": tasks}, tmp_path, 30)

    assert starts["both"] == 50 + 19

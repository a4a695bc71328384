"""`allocenv plan experts`: loads in every accepted form, clear errors, and plans that are worth their copies."""

import json

import numpy as np
import pytest

from allocenv.problems.experts.model import imbalance
from allocenv.problems.experts.plan import MAP, PlanOptions, read_loads, read_placement, run_generate, run_plan
from allocenv.utils.errors import InputError

LOADS = [[90, 12, 40, 61], [0, 0, 0, 0]]
FORMS = {
    "rows.csv": "90,12,40,61\n0,0,0,0\n",
    "long.csv": "layer,expert,tokens\n"
    + "".join(f"{i},{j},{n}\n" for i, row in enumerate(LOADS) for j, n in enumerate(row))
    + "1,2,0\n",
    "other_names.csv": "expert_id,layer_idx,count\n"
    + "".join(f"{j},{i},{n}\n" for i, row in enumerate(LOADS) for j, n in enumerate(row)),
    "header.csv": "expert_0,expert_1,expert_2,expert_3\n90,12,40,61\n0,0,0,0\n",
    "data_frame.csv": ",0,1,2,3\n0,90,12,40,61\n1,0,0,0,0\n",
    "no_index.csv": "0,1,2,3\n90,12,40,61\n0,0,0,0\n",
    "records.json": json.dumps(
        [{"layer": i, "expert": j, "tokens": n} for i, row in enumerate(LOADS) for j, n in enumerate(row)]
    ),
    "plain.json": json.dumps(LOADS),
    "sglang.json": json.dumps({"logical_count": [[[80, 2, 20, 60], [0] * 4], [[10, 10, 20, 1], [0] * 4]]}),
}


@pytest.mark.parametrize("name", FORMS)
def test_loads_are_read_in_every_form(name, tmp_path):
    (tmp_path / name).write_text(FORMS[name])
    loads, numbers = read_loads(tmp_path / name)
    assert loads.tolist() == LOADS
    assert numbers == [0, 1]


def test_layers_keep_their_numbers(tmp_path):
    """The first layers of many models are dense."""
    (tmp_path / "loads.csv").write_text("layer,expert,tokens\n4,0,5\n4,1,6\n3,0,7\n3,1,8\n")
    loads, numbers = read_loads(tmp_path / "loads.csv")
    assert loads.tolist() == [[7, 8], [5, 6]]
    assert numbers == [3, 4]
    (tmp_path / "loads.csv").write_text("layer,e0,e1,e2\n3,7,8,9\n4,5,6,7\n")
    loads, numbers = read_loads(tmp_path / "loads.csv")
    assert loads.tolist() == [[7, 8, 9], [5, 6, 7]]
    assert numbers == [3, 4]


def test_a_file_of_torch_is_told_how_to_become_json(tmp_path):
    with pytest.raises(InputError, match=r"torch\.load"):
        read_loads(tmp_path / "expert_distribution_recorder_1.pt")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "rows: found 'none'"),
        ("1,2\n3\n", "row 2: found '1 values', expected 2"),
        ("1,2\n3,x\n", "row 2, value 2: found 'x', expected a number from 0 on"),
        ("1,-2\n", "row 1, value 2: found '-2'"),
        ("layer,expert,tokens\n0,0,5\n0,2,5\n", "none for layer 0, expert 1"),
        ("layer,expert,tokens\n0,0.5,5\n", "expected whole numbers"),
        ("0,5,9\n1,5,9\n2,5,9\n", "value 1 of each row: found 'layer numbers'"),
        ("0,0\n0,0\n", "found 'zeros only'"),
        ("step,loss,x\n1,2,3\n", "row 1, value 1: found 'step'"),
        ("[[1, null]]", "row 1, value 2: found None"),
        ("[[1, 2", "expected JSON"),
        ('{"counts": [[1]]}', "expected logical_count"),
        ("[[[1, 2]], [[1]]]", "the same layers and experts"),
    ],
)
def test_bad_loads_are_clear_errors(text, message, tmp_path):
    (tmp_path / "loads").write_text(text)
    with pytest.raises(InputError, match=message.replace("[", r"\[")):
        read_loads(tmp_path / "loads")


@pytest.mark.parametrize(
    ("rows", "message"),
    [
        ([[0, 1, 2]], "layers: found 1, expected 2"),
        ([[0, 1, 2]] * 3, "layers: found 3, expected 2"),
        ([[0, 1, 2], [0, 1, 3]], "layer 1: found .*3.*, expected experts from 0 to 2"),
        ([[0, 1, 2], [0, 1, 1]], "layer 1: found 'no slot with expert 2'"),
    ],
)
def test_bad_placements_are_clear_errors(rows, message, tmp_path):
    (tmp_path / "placement.json").write_text(json.dumps({MAP: rows}))
    with pytest.raises(InputError, match=message):
        read_placement(tmp_path / "placement.json", [0, 1], 3)


def test_a_plan_is_written_and_nothing_is_left_to_do_after_it(tmp_path, capsys):
    run_generate(tmp_path, 2, "large", 0)
    options = PlanOptions(32, 0, 64, 1.005)
    run_plan(tmp_path / "loads.csv", tmp_path / "placement.json", options, tmp_path / "plan")
    assert "2 of 2 layers change" in capsys.readouterr().out
    plan = json.loads((tmp_path / "plan" / "plan.json").read_text())
    (loads, _), held = read_loads(tmp_path / "loads.csv"), read_placement(tmp_path / "placement.json", [0, 1], 256)
    for i, layer in enumerate(plan["layers"]):
        now = held[i].copy()
        for copy in layer["copies"]:
            assert copy["expert"] in held[i][9 * copy["from_gpu"] : 9 * copy["from_gpu"] + 9]
            now[copy["slot"]] = copy["expert"]
        assert now.tolist() == plan[MAP][i]
        assert layer["after"] == pytest.approx(imbalance(loads[i], now, 32))
        assert layer["after"] <= 1.005 < 1.2 < layer["before"]
    run_plan(tmp_path / "loads.csv", tmp_path / "plan" / "placement.json", options, tmp_path / "again")
    assert "No rebalance recommended" in capsys.readouterr().out
    assert not any(layer["copies"] for layer in json.loads((tmp_path / "again" / "plan.json").read_text())["layers"])


def test_slots_that_do_not_fit_the_gpus_are_a_clear_error(tmp_path):
    (tmp_path / "loads.csv").write_text("1,2,3\n")
    with pytest.raises(ValueError, match="--gpus: expected a number that divides the 3 slots of a layer, got 2"):
        run_plan(tmp_path / "loads.csv", None, PlanOptions(2, 0, 64, 1.005), tmp_path / "plan")
    assert np.array_equal(list(tmp_path.iterdir()), [tmp_path / "loads.csv"])


def test_layers_without_loads_keep_their_rows_in_the_placement(tmp_path, capsys):
    """SGLang finds the row of a layer by its number in the model; the first layers of many models are dense."""
    options, loads, again = PlanOptions(2, 0, 64, 1.005), tmp_path / "loads.csv", tmp_path / "again"
    loads.write_text("layer,expert,tokens\n3,0,60\n3,1,50\n3,2,5\n3,3,5\n")
    run_plan(loads, None, options, tmp_path)
    assert "layer from 0 to 3" in capsys.readouterr().out
    placement = json.loads((tmp_path / "placement.json").read_text())[MAP]
    assert placement[:3] == [[0, 1, 2, 3]] * 3
    assert {0, 1} != set(placement[3][:2]) != {2, 3}  # the two hot experts are apart
    run_plan(loads, tmp_path / "placement.json", options, again)
    assert json.loads((again / "placement.json").read_text())[MAP] == placement
    (tmp_path / "one.json").write_text(json.dumps([placement[3]]))  # a row for each layer with loads
    run_plan(loads, tmp_path / "one.json", options, again)
    assert json.loads((again / "placement.json").read_text())[MAP] == placement
    (tmp_path / "two.json").write_text(json.dumps(placement[:2]))
    with pytest.raises(InputError, match=r"layers: found 2, expected 1, .* or one for each layer from 0 to 3"):
        run_plan(loads, tmp_path / "two.json", options, again)


def test_a_layer_has_one_number_and_one_row(tmp_path):
    (tmp_path / "loads.csv").write_text("layer,e0,e1,e2\n3,7,8,9\n3,5,6,7\n")
    with pytest.raises(InputError, match=r"layer: found '3', expected .* each layer once"):
        read_loads(tmp_path / "loads.csv")

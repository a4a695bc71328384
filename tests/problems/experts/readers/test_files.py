"""Loads and placements in every accepted form, and clear errors for the others."""

import json

import pytest

from allocenv.problems.experts.readers.loads import read_loads
from allocenv.problems.experts.readers.placement import PLACEMENT_KEY, read_placement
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
    loads, layer_numbers = read_loads(tmp_path / name)
    assert loads.tolist() == LOADS
    assert layer_numbers == [0, 1]


def test_layers_keep_their_numbers(tmp_path):
    """The first layers of many models are dense."""
    (tmp_path / "loads.csv").write_text("layer,expert,tokens\n4,0,5\n4,1,6\n3,0,7\n3,1,8\n")
    loads, layer_numbers = read_loads(tmp_path / "loads.csv")
    assert loads.tolist() == [[7, 8], [5, 6]]
    assert layer_numbers == [3, 4]
    (tmp_path / "loads.csv").write_text("layer,e0,e1,e2\n3,7,8,9\n4,5,6,7\n")
    loads, layer_numbers = read_loads(tmp_path / "loads.csv")
    assert loads.tolist() == [[7, 8, 9], [5, 6, 7]]
    assert layer_numbers == [3, 4]


def test_a_file_of_torch_is_told_how_to_become_json(tmp_path):
    with pytest.raises(InputError, match=r"torch\.load"):
        read_loads(tmp_path / "expert_distribution_recorder_1.pt")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "rows: found 'none'"),
        ("1,2\n3\n", "row 2: found '1 values', expected 2"),
        ("1,2\n3,x\n", "row 2, value 2: found 'x', expected a non-negative number"),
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
    (tmp_path / "placement.json").write_text(json.dumps({PLACEMENT_KEY: rows}))
    with pytest.raises(InputError, match=message):
        read_placement(tmp_path / "placement.json", [0, 1], 3)


def test_a_layer_has_one_number_and_one_row(tmp_path):
    (tmp_path / "loads.csv").write_text("layer,e0,e1,e2\n3,7,8,9\n3,5,6,7\n")
    with pytest.raises(InputError, match=r"layer: found '3', expected .* each layer once"):
        read_loads(tmp_path / "loads.csv")

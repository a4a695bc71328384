"""`allocenv plan experts` writes plans that are worth their copies."""

import json

import numpy as np
import pytest

from allocenv.problems.experts.balance import imbalance
from allocenv.problems.experts.plan.example import run_generate
from allocenv.problems.experts.plan.options import PlanOptions
from allocenv.problems.experts.plan.planner import run_plan
from allocenv.problems.experts.readers.loads import read_loads
from allocenv.problems.experts.readers.placement import PLACEMENT_KEY, read_placement
from allocenv.utils.errors import InputError


def test_a_plan_is_written_and_nothing_is_left_to_do_after_it(tmp_path, capsys):
    run_generate(tmp_path, 2, "large", 0)
    options = PlanOptions(32, 0, 64, 1.005)
    run_plan(tmp_path / "loads.csv", tmp_path / "placement.json", options, tmp_path / "plan")
    assert "2 of 2 layers change" in capsys.readouterr().out
    plan = json.loads((tmp_path / "plan" / "plan.json").read_text())
    (loads, _), current = read_loads(tmp_path / "loads.csv"), read_placement(tmp_path / "placement.json", [0, 1], 256)
    for i, layer in enumerate(plan["layers"]):
        now = current[i].copy()
        for copy in layer["copies"]:
            assert copy["expert"] in current[i][9 * copy["from_gpu"] : 9 * copy["from_gpu"] + 9]
            now[copy["slot"]] = copy["expert"]
        assert now.tolist() == plan[PLACEMENT_KEY][i]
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
    placement = json.loads((tmp_path / "placement.json").read_text())[PLACEMENT_KEY]
    assert placement[:3] == [[0, 1, 2, 3]] * 3
    assert {0, 1} != set(placement[3][:2]) != {2, 3}  # the two hot experts are apart
    run_plan(loads, tmp_path / "placement.json", options, again)
    assert json.loads((again / "placement.json").read_text())[PLACEMENT_KEY] == placement
    (tmp_path / "one.json").write_text(json.dumps([placement[3]]))  # a row for each layer with loads
    run_plan(loads, tmp_path / "one.json", options, again)
    assert json.loads((again / "placement.json").read_text())[PLACEMENT_KEY] == placement
    (tmp_path / "two.json").write_text(json.dumps(placement[:2]))
    with pytest.raises(InputError, match=r"layers: found 2, expected 1, .* or one for each layer from 0 to 3"):
        run_plan(loads, tmp_path / "two.json", options, again)

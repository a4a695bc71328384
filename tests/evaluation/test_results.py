"""Result files read back as they were written, and damaged ones are refused."""

import csv
import json
from dataclasses import replace

import numpy as np
import pytest

from allocenv.core.reporting.rows import Column, Row
from allocenv.evaluation.files.result_files import FILE, read_results, write_results
from allocenv.evaluation.results import Results
from allocenv.utils.errors import InputError
from allocenv.utils.notes import Note, Weight

RULE_ROW = Row(
    method="greedy",
    instance="i",
    start=0.5,
    objective=0.4,
    bound=-np.inf,
    decisions=3,
    legal=True,
    wall=0.25,
    cpu=0.5,
    metrics={"placed": 2.0},
)
EXACT_ROW = replace(RULE_ROW, method="exact", bound=0.4, proven=True, limit=1.0, peak_mb=7.5)

RESULTS = Results(
    problem="vm",
    instances="test",
    objective="fragment rate",
    rows=[RULE_ROW, EXACT_ROW],
    kinds={"greedy": "heuristic", "exact": "exact"},
    bounds={"i": 0.4},
    fingerprints={"i": "ab12"},
    provenance={"command": "allocenv evaluate vm"},
    columns=(Column("VMs placed", "placed", digits=0),),
    caption="More is better.",
    notes=(Note("the sample is small.", Weight.CAUTION),),
)


def test_results_read_back_as_they_were_written(tmp_path):
    write_results(RESULTS, tmp_path)

    loaded = read_results(tmp_path)

    rule_row, exact_row = loaded.rows
    assert replace(loaded, rows=[]) == replace(RESULTS, rows=[])
    assert np.isnan(rule_row.peak_mb)
    assert replace(rule_row, peak_mb=0) == replace(RULE_ROW, peak_mb=0)  # NaN does not equal itself
    assert exact_row == EXACT_ROW
    assert read_results(tmp_path / FILE).methods == ["greedy", "exact"]


def test_the_csv_file_has_a_line_for_each_row_and_a_column_for_each_metric(tmp_path):
    write_results(RESULTS, tmp_path)

    with open(tmp_path / "rows.csv", newline="") as file:
        lines = list(csv.DictReader(file))

    assert [line["method"] for line in lines] == ["greedy", "exact"]
    assert [float(line["metric_placed"]) for line in lines] == [2.0, 2.0]


def test_a_parquet_file_is_written_if_pyarrow_is_installed(tmp_path):
    parquet = pytest.importorskip("pyarrow.parquet", reason="needs the extra `parquet`")

    write_results(RESULTS, tmp_path)

    assert parquet.read_table(tmp_path / "rows.parquet").column("objective").to_pylist() == [0.4, 0.4]


@pytest.mark.parametrize(
    ("damage", "message"),
    [
        (lambda document: document.update(format="other"), "format: found 'other'"),
        (lambda document: document.update(colour="blue"), "colour: found 'blue'"),
        (lambda document: document.pop("rows"), "rows: found None, expected a value"),
        (lambda document: document.update(rows=[]), "rows: found 'none'"),
        (lambda document: document["rows"][0].pop("objective"), r"rows\[0\]"),
        (
            lambda document: document["rows"][0].update(objective="x"),
            r"rows\[0\]\.objective: found 'x', expected a number",
        ),
        (
            lambda document: document["rows"][0].update(objective=None),
            r"rows\[0\]\.objective: found None, expected a number",
        ),
        (lambda document: document["rows"][0].update(legal=1), r"rows\[0\]\.legal: found 1, expected true or false"),
        (lambda document: document["rows"].append(document["rows"][0]), "rows: found .*expected each row once"),
        (
            lambda document: document["rows"].append({**document["rows"][0], "instance": "j"}),
            "rows: found 'none of .*expected a row for every method",
        ),
        (lambda document: document.pop("problem"), "problem: found None, expected a value"),
        (lambda document: document.update(rows=5), "rows: found 5, expected a list"),
        (
            lambda document: document["columns"][0].update(digits="x"),
            r"columns\[0\]\.digits: found 'x', expected a whole number",
        ),
    ],
)
def test_a_damaged_file_is_refused_with_the_name_of_the_field(tmp_path, damage, message):
    write_results(RESULTS, tmp_path)
    document = json.loads((tmp_path / FILE).read_text())
    damage(document)
    (tmp_path / FILE).write_text(json.dumps(document))

    with pytest.raises(InputError, match=message):
        read_results(tmp_path)


def test_a_missing_file_is_named(tmp_path):
    with pytest.raises(InputError, match=r"results\.json"):
        read_results(tmp_path)


def test_a_file_that_is_not_json_is_named(tmp_path):
    (tmp_path / FILE).write_text("{")

    with pytest.raises(InputError, match=r"results\.json: content"):
        read_results(tmp_path)

"""`compare --by` and `--metrics`: the table and the figure that papers print."""

import csv
import re
import shutil
import subprocess
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from scipy.stats import ttest_rel

import allocenv
from allocenv.agents.files.runs import CheckpointInfo
from allocenv.core.reporting.rows import Column, Row
from allocenv.evaluation.analysis.metrics import measure
from allocenv.evaluation.analysis.result_data import DEFAULTS
from allocenv.evaluation.files.result_files import write_results
from allocenv.evaluation.results import Results

KINDS = {"greedy": "naive", "rule": "heuristic", "mine": "yours"}
FACTORS = {"greedy": 2.0, "rule": 1.0, "mine": 0.9}
SPREAD = np.array([0.8, 0.9, 1.1, 1.2])


def results_at(size, factors=FACTORS, **params):
    """Return results whose costs are multiples of the size. 100 is the default, which is not among the parameters."""
    rows = []
    for method, factor in factors.items():
        for index, cost in enumerate(size * factor * SPREAD):
            metrics = {"objective": cost, "energy_kwh": 700 - cost, "CO2 & 5%": 3.0}
            rows.append(Row(method, f"i{index}", 0.0, cost, -np.inf, 1, True, 0.1, 0.1, metrics=metrics))

    params = params if size == 100 else {"n_hosts": str(size), **params}
    kinds = {method: KINDS.get(method, "yours") for method in factors}
    fingerprints = {f"i{index}": f"{size}/{index}" for index in range(len(SPREAD))}
    results = Results("hosts", "test", "cost", rows, kinds, naive="greedy", rules=("rule",), params=params)
    return replace(results, fingerprints=fingerprints, details={DEFAULTS: {"n_hosts": "100", "load": "0.5"}})


SIZES = [results_at(size) for size in (100, 20, 3)]


def cells_of(markdown):
    lines = [line.strip("| ").split(" | ") for line in markdown.splitlines() if line.startswith("|")]
    return [[cell.replace("\\", "") for cell in line] for line in lines if line[0] != "---"]


def test_the_values_are_the_columns_in_their_order():
    assert cells_of(allocenv.compare(SIZES, by="n_hosts").to_markdown())[:3] == [
        ["cost ↓", "n_hosts=3", "n_hosts=20", "n_hosts=100"],
        ["mine", *(f"{mean} (10.0% ± 2.9 better)" for mean in ("2.700", "18.00", "90.0"))],
        ["rule", "3.000", "20.00", "100.0"],
    ]


def test_texts_are_ordered_by_the_numbers_in_them():
    evaluations = [results_at(100, preset=name) for name in ("t10", "t2", "large")]

    header, *_ = cells_of(allocenv.compare(evaluations, by="preset").to_markdown())

    assert header[1:] == ["preset=large", "preset=t2", "preset=t10"]


def test_agents_of_each_size_share_a_row_under_one_label():
    evaluations = [results_at(size, {"rule": 1.0, f"for{size}": 0.5}) for size in (3, 20)]

    apart = cells_of(allocenv.compare(evaluations, by="n_hosts").to_markdown())
    joined = allocenv.compare(evaluations, by="n_hosts", show=["Rule=heuristic", "Ours=for3", "Ours=for20"])

    assert [row[2] for row in apart if row[0] == "for3"] == ["–"]
    assert [[cell.split()[0] for cell in row] for row in cells_of(joined.to_markdown())[1:]] == [
        ["Rule", "3.000", "20.00"],
        ["Ours", "1.500", "10.00"],
    ]


def test_a_second_parameter_that_varies_is_named():
    evaluations = [results_at(3), results_at(20, load="0.9")]

    assert "load differs too: it is 0.5 and 0.9." in repr(allocenv.compare(evaluations, by="n_hosts"))


def test_metrics_are_the_columns_with_paired_differences():
    header, mine, rule, _ = cells_of(allocenv.compare(results_at(100), metrics="energy_kwh, objective").to_markdown())
    expected = ttest_rel(700 - 90 * SPREAD, 700 - 100 * SPREAD).confidence_interval()

    assert header == ["method", "energy_kwh", "cost ↓"]
    assert mine == ["mine", "610.0 (1.7% ± 0.5 higher)", "90.0 (10.0% ± 2.9 better)"]
    assert rule == ["rule", "600.0", "100.0"]
    assert measure(results_at(100), "mine", "energy_kwh", "rule").difference[1:] == pytest.approx(expected)


def test_a_metric_is_paired_only_where_both_methods_have_it():
    results = results_at(100)
    lacks = {("mine", "i0"), ("rule", "i3"), *(("greedy", label) for label in results.labels)}
    rows = [replace(row, metrics={}) if (row.method, row.instance) in lacks else row for row in results.rows]

    mine = measure(replace(results, rows=rows), "mine", "energy_kwh", "rule")

    assert (mine.value.mean, mine.difference.mean, mine.reference_value) == pytest.approx((604, 10, 600))
    assert measure(replace(results, rows=rows), "greedy", "energy_kwh", "rule") is None


@pytest.mark.parametrize("by", [None, "n_hosts"])
def test_the_details_have_all_metrics_in_every_format(by):
    comparison = allocenv.compare(SIZES, by=by, details=True)

    for text in (repr(comparison), comparison.to_markdown(), comparison.to_latex()):
        assert "energy_kwh" in text.replace("\\", "")
        assert "CO2 & 5%" in text.replace("\\", "")


def test_many_columns_fit_a_terminal_and_none_is_lost():
    text = repr(allocenv.compare([results_at(size) for size in range(1, 13)], by="n_hosts"))

    assert max(map(len, text.splitlines())) <= 100
    assert re.findall(r"n_hosts=(\d+)", text) == [str(size) for size in range(1, 13)]


@pytest.mark.parametrize(
    ("evaluations", "options", "message"),
    [
        (SIZES, {"by": "n_host"}, "did you mean `n_hosts`"),
        (SIZES, {"by": "load"}, "all evaluations have load=0.5. They differ in n_hosts"),
        ([*SIZES, results_at(3, load="0.9")], {"by": "n_hosts"}, "two evaluations have n_hosts=3, and differ in load"),
        ([*SIZES, replace(results_at(5), objective="time")], {"by": "n_hosts"}, "one problem and objective"),
        (SIZES, {"metrics": "energy"}, "expected names among objective, energy_kwh"),
        ([], {}, "expected folders"),
    ],
)
def test_refusals(evaluations, options, message):
    with pytest.raises(allocenv.UserError, match=message):
        allocenv.compare(evaluations, **options)


@pytest.fixture
def written(succeeds):
    for results in SIZES:
        write_results(results, Path("sizes", results.fingerprints["i0"].partition("/")[0]))
    metrics = ("--metrics", "objective", "--metrics", "CO2 & 5%")
    succeeds("compare", "sizes", "--by", "n_hosts", *metrics, "--show", "_a$b#=mine", "--latex", "table.tex")


@pytest.mark.slow
@pytest.mark.usefixtures("written")
def test_the_command_writes_the_figure_with_its_numbers():
    points = list(csv.DictReader(Path("out/report_by_n_hosts.csv").read_text("utf-8").splitlines()))[:3]

    assert Path("out/report_by_n_hosts.pdf").read_bytes().startswith(b"%PDF")
    assert "n_hosts=20" in Path("out/report.html").read_text("utf-8")
    assert [float(point["mean"]) for point in points] == pytest.approx([2.7, 18, 90])
    assert all(float(point["low"]) < float(point["mean"]) < float(point["high"]) for point in points)
    assert [float(point["percent"]) for point in points] == pytest.approx([-10] * 3)


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("pdflatex"), reason="needs pdflatex")
@pytest.mark.usefixtures("written")
def test_the_table_compiles():
    paper = r"\documentclass{article}\usepackage{booktabs}\begin{document}\input{table}\end{document}"
    Path("paper.tex").write_text(paper)

    process = subprocess.run(["pdflatex", "-interaction=nonstopmode", "paper"], capture_output=True, check=False)

    assert process.returncode == 0, process.stdout[-500:]


@pytest.mark.slow
def test_the_figure_shows_each_mean_with_its_interval():
    means, differences = allocenv.compare(SIZES, by="n_hosts").figure().axes
    line, _, (bars,) = means.containers[0]

    assert [label.get_text() for label in means.get_xticklabels()] == ["3", "20", "100"]
    assert list(line.get_ydata()) == pytest.approx([2.7, 18, 90])
    assert bars.get_segments()[2][:, 1] == pytest.approx([63.85, 116.15], abs=0.01)
    assert list(differences.containers[0][0].get_ydata()) == pytest.approx([-10] * 3)


def swept(weight, name, **settings):
    """Return results at a weight, with a run of this name and these further settings."""
    results = results_at(100, {"rule": 1.0, name: 0.5 + weight}, weight=str(weight))
    all_settings = {"problem": "hosts", "agent": "two_stage", "params.weight": str(weight), **settings}
    return replace(results, checkpoints={name: (CheckpointInfo(True, 1, 1, 1, run=name, settings=all_settings),)})


def row_names(evaluations, **options):
    return [row[0] for row in cells_of(allocenv.compare(evaluations, by="weight", **options).to_markdown())[1:]]


@pytest.mark.parametrize(
    ("names", "shared_name"),
    [
        (["ours-weight=0.1", "ours-weight=0.2"], "ours"),
        (["two_stage-seed0", "two_stage-config=5f0c1d2e3a4b-seed0"], "two_stage"),
        (["light", "heavy"], "two_stage"),
    ],
)
def test_runs_that_differ_only_in_the_parameter_share_a_row(names, shared_name):
    evaluations = [swept(0.1, names[0]), swept(0.2, names[1])]

    assert row_names(evaluations) == [shared_name, "rule"]
    assert row_names(evaluations, show=[f"Ours={shared_name}"]) == ["Ours"]
    assert row_names(evaluations, show=[f"Ours={name}" for name in names]) == ["Ours"]


def test_runs_with_other_settings_keep_their_rows():
    evaluations = [swept(0.1, "ours-weight=0.1", gamma="0"), swept(0.2, "ours-weight=0.2", gamma="1")]

    assert sorted(row_names(evaluations)) == ["ours-weight=0.1", "ours-weight=0.2", "rule"]


@pytest.mark.parametrize("by", [None, "n_hosts"])
def test_every_table_says_how_many_episodes_have_a_metric(by):
    def lacking_one(results):
        rows = [
            replace(row, metrics={}) if (row.method, row.instance) == ("mine", "i0") else row for row in results.rows
        ]
        return replace(results, rows=rows, columns=(Column("energy", "energy_kwh", is_main=True, is_absolute=True),))

    evaluations = list(map(lacking_one, SIZES))
    comparison = allocenv.compare(evaluations, by=by, metrics="energy_kwh")

    for text in (repr(comparison), comparison.to_markdown(), repr(evaluations[0]), evaluations[0].to_markdown()):
        assert "3 of 4 for mine" in " ".join(text.split())
    assert "episodes that have it" not in repr(allocenv.compare(SIZES, by=by, metrics="energy_kwh"))


@pytest.mark.slow
def test_two_metrics_are_drawn_against_each_other(tmp_path):
    comparison = allocenv.compare(SIZES, by="n_hosts", metrics="objective,energy_kwh", html=tmp_path / "r.html")
    (axes,) = comparison.trade_off_figure().axes
    line, _, _ = axes.containers[0]

    assert line.get_xydata() == pytest.approx(np.array([[2.7, 697.3], [18, 682], [90, 610]]))
    assert (axes.get_xlabel(), axes.get_ylabel()) == ("cost ↓", "energy_kwh")
    assert {"3", "100"} <= {text.get_text() for text in axes.texts}
    assert tmp_path / "r_by_n_hosts_trade_off.pdf" in comparison.files
    assert axes.figure._repr_png_().startswith(b"\x89PNG")
    with pytest.raises(allocenv.UserError, match="two `metrics`"):
        allocenv.compare(SIZES, by="n_hosts").trade_off_figure()


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["figure", "trade_off_figure"])
def test_long_labels_stay_on_the_page(kind):
    factors = {f"an agent with a long name, and then some more words, number {number}": number for number in (1, 2, 3)}
    objective = "net value earned less added cost, in a unit with a long name"
    evaluations = [replace(results_at(size, {"rule": 1.0, **factors}), objective=objective) for size in (3, 20)]

    figure = getattr(allocenv.compare(evaluations, by="n_hosts", metrics="objective,energy_kwh"), kind)()
    figure.draw_without_rendering()

    box, (width, height) = figure.get_tightbbox(), figure.get_size_inches()
    assert max(-box.x0, -box.y0, box.x1 - width, box.y1 - height) <= 0


def test_a_method_has_one_colour_on_the_whole_page(tmp_path):
    factors = {"greedy": 2.0, "rule": 1.0, "first": 0.9, "second": 0.8}
    comparison = allocenv.compare([results_at(3, factors), results_at(20, factors)], by="n_hosts", show=list(factors))
    comparison.saved(tmp_path / "page.html", None, None)

    # In a legend, a line comes just before its name.
    legends = "".join(re.findall(r'<g id="legend_1">.*?</svg>', (tmp_path / "page.html").read_text("utf-8"), re.S))
    pieces = re.findall(r"stroke: (#\w{6})(?:(?!stroke: #).)*?>(first|second)</text>", legends, re.S)
    assert len(pieces) > 4
    assert len(set(pieces)) == 2

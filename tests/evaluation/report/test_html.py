"""The HTML report is self-contained, sortable and accessible, and its summary opens with the user's agents."""

import re
from dataclasses import replace
from html import unescape
from pathlib import Path

import numpy as np
import pytest
from matplotlib.figure import Figure

import allocenv
from allocenv.core.reporting.rows import Row
from allocenv.core.reporting.score import ObjectiveLabel, Scale
from allocenv.evaluation import kinds
from allocenv.evaluation.analysis.result_data import PICTURED
from allocenv.evaluation.files.result_files import PICTURE, read_results
from allocenv.evaluation.report.charts import CurveGroup, LearningCurve
from allocenv.evaluation.report.html import SavedEvaluation, render_report
from allocenv.evaluation.results import Results
from tests.support.browser import browse

PROBLEMS = ("vm", "storage", "task", "budget")
N_INSTANCES = 12
TIME_LIMITS = (0.01, 0.1, 1.0)
N_CHARTS = 4 * len(PROBLEMS) + 2  # four for each problem, and the learning curve by decisions and by minutes

# From the best method to the worst.
KIND_BY_METHOD = {
    "annealing": kinds.SEARCH,
    "exact": kinds.EXACT,
    "planner": kinds.PLANNER,
    "two_stage": kinds.PRETRAINED,
    "greedy": kinds.NAIVE,
    "oracle_search": kinds.ORACLE,
    "first_fit": kinds.HEURISTIC,
    "best_fit": kinds.HEURISTIC,
    "random <b>": kinds.NAIVE,
    "peek": kinds.HEURISTIC,
}

UNFOLD = 'document.querySelectorAll("details").forEach((details) => { details.open = true; });'

SORT_AND_MEASURE = """
const table = document.querySelector("table.sortable");
const headers = table.tHead.rows[0].cells;
const methods = () => [...table.tBodies[0].rows].map((row) => row.cells[0].textContent);
const sortBy = (column) => {
  headers[column].querySelector("button").click();
  return methods();
};

const charts = [...document.querySelectorAll("figure svg")];
const partsOutside = (svg) => {
  const frame = svg.getBoundingClientRect();
  return [...svg.querySelectorAll("text, g:not([clip-path]) > use")].filter((part) => {
    const box = part.getBoundingClientRect();
    return box.left < frame.left - 1 || box.right > frame.right + 1
        || box.top < frame.top - 1 || box.bottom > frame.bottom + 1;
  }).map((part) => part.outerHTML);
};

setResult({
  initial: methods(),
  byName: sortBy(0),
  byObjective: sortBy(3),
  byObjectiveAgain: sortBy(3),
  nameSort: headers[0].getAttribute("aria-sort"),
  objectiveSort: headers[3].getAttribute("aria-sort"),
  tableScrolls: table.offsetWidth > table.parentElement.clientWidth,
  chartWidths: charts.map((svg) => svg.getBoundingClientRect().width),
  partsOutside: charts.flatMap(partsOutside),
  clippedMarkers: charts.flatMap((svg) => [...svg.querySelectorAll("g[clip-path] > use")]).length,
});
"""

RUN_AXE = """
axe.run(document).then((audit) => setResult({
  dark: matchMedia("(prefers-color-scheme: dark)").matches,
  passedChecks: audit.passes.length,
  violations: audit.violations.map(({impact, id, nodes}) => ({impact, id, html: nodes[0].html.slice(0, 200)})),
}));
"""


def make_row(method, instance, objective, **fields):
    defaults = {"start": 0.6, "bound": 0.2, "decisions": 5, "legal": True, "wall": 0.1, "cpu": 0.1, "peak_mb": 1.5}
    return Row(method=method, instance=instance, objective=objective, **defaults | fields)


def random_results(problem, seed):
    """Return noisy results of all methods. Those that use their time are run with several limits."""
    rng = np.random.default_rng(seed)
    labels = [f"i{index}" for index in range(N_INSTANCES)]

    rows = []
    for limit in TIME_LIMITS:
        for rank, (method, kind) in enumerate(KIND_BY_METHOD.items()):
            if limit < max(TIME_LIMITS) and kind not in kinds.ANYTIME:
                continue

            for label in labels:
                objective = 0.3 + 0.02 * rank / limit**0.1 + float(rng.normal(0, 0.01))
                rows.append(make_row(method, label, objective, wall=limit * (rank + 1) / 10, cpu=limit, limit=limit))

    return Results(
        problem=problem,
        instances="test",
        objective="an objective",
        rows=rows,
        kinds=KIND_BY_METHOD,
        naive="random <b>",
        rules=("first_fit",),
        warnings={"peek": "READS THE FUTURE"},
        fingerprints={label: f"{index:016x}" for index, label in enumerate(labels)},
        provenance={"command": f"allocenv evaluate {problem}", "machine": "2 x something", "seed": 0},
        pictures={PICTURE: "The agent on i0."},
        details={PICTURED: {PICTURE: "two_stage"}},
        problem_description="Put <b>items</b> into bins.",
        descriptions={"random <b>": "takes <b>any</b> action", "first_fit": "takes the first place", "exact": ""},
    )


@pytest.fixture(scope="module")
def report(tmp_path_factory):
    """The file of a report on four evaluations and one training run."""
    folder = tmp_path_factory.mktemp("report")
    Figure(figsize=(6, 3)).savefig(folder / PICTURE)

    evaluations = [SavedEvaluation(random_results(problem, seed), folder) for seed, problem in enumerate(PROBLEMS)]
    costs = np.array([[0.5], [0.4], [0.35]])
    curve = LearningCurve("two_stage", 50_000 * np.arange(3), np.arange(3.0), costs, chosen=costs[-1])
    group = CurveGroup("vm", ObjectiveLabel("fragment rate"), [curve], {"greedy": 0.42}, scale=Scale(0.42, 0.36))

    file = folder / "report.html"
    file.write_text(render_report(evaluations, [group]), "utf-8")
    return file


@pytest.mark.slow
def test_the_report_is_small_and_needs_no_network(report):
    html = report.read_text("utf-8")
    without_local_urls = html.replace("http://www.w3.org", "").replace('src="data:', "").replace('href="data:', "")

    assert len(html) < 5e6
    assert "http:" not in without_local_urls
    assert "https:" not in without_local_urls
    assert "src=" not in without_local_urls


@pytest.mark.slow
def test_the_report_contains_the_results(report):
    html = report.read_text("utf-8")

    for text in ("annealing", "READS THE FUTURE", "reads the future", "random &lt;b&gt;", "allocenv evaluate storage"):
        assert text in html
    assert "<b>" not in html
    assert html.count("<svg") == N_CHARTS
    assert ">100k<" in html
    assert html.count("<img ") == 2 * len(PROBLEMS)  # an episode, and its chart


@pytest.mark.slow
def test_the_summary_and_the_curves_come_first_and_each_problem_shows_one_episode(report):
    html = report.read_text("utf-8")
    unfolded = re.sub(r"<details.*?</details>", "", html, flags=re.S)
    summary, curves, *problems = re.findall(r"<section.*?</section>", unfolded, re.S)

    assert ">Summary</h2>" in summary
    assert ">Hybrid storage</a>" in summary
    assert curves.count("<svg") == unfolded.count("<svg") == 1
    assert "decisions in training" in curves
    scene_and_chart = ["An episode of pretrained two_stage", "The agent on i0."]
    assert [re.findall(r'<img alt="(.*?)"', section) for section in problems] == [scene_and_chart] * len(PROBLEMS)

    assert f"{1:016x}" not in html  # hundreds of checksums would bury the commands


def test_the_report_explains_the_kinds_that_it_shows(report):
    html = report.read_text("utf-8")

    assert "Oracle: knows the future." in html
    assert kinds.DESCRIPTIONS[kinds.PUBLISHED] not in html


@pytest.mark.slow
@pytest.mark.parametrize(
    ("problem", "params", "sentences"),
    [
        ("budget", {"prompts": 16, "offered": 8}, ["Choose the prompts", "equal_8 (naive) gives every prompt a group"]),
        ("task/members", {}, ["one member at a time.", "linear_cma (best heuristic) ranks the teams"]),
    ],
)
def test_the_report_says_what_the_problem_and_each_baseline_is(problem, params, sentences, tmp_path):
    allocenv.evaluate(problem, against="naive,heuristic,pretrained", limit=2, params=params, out=tmp_path)

    html = render_report([SavedEvaluation(read_results(tmp_path), tmp_path)])
    text = " ".join(re.sub(r"<details.*?</details>|<.*?>", " ", html, flags=re.S).split())

    assert [sentence for sentence in sentences if sentence not in text] == []
    assert "pretrained an agent that ships with allocenv." in text


# The summary

SUMMARY_KINDS = {"mine": kinds.YOURS, "mine_sampled": kinds.YOURS, "oracle_x": kinds.ORACLE, "annealing": kinds.SEARCH}


def results_of(**objectives_by_method):
    rows = [
        make_row(method, f"i{index}", objective)
        for method, objectives in objectives_by_method.items()
        for index, objective in enumerate(objectives)
    ]
    return Results("vm", "test", "fragment rate", rows, SUMMARY_KINDS, naive="greedy", rules=("best_fit",))


@pytest.fixture
def summary_of(tmp_path, monkeypatch):
    """A function that returns the rows of a report's summary, each as a mapping from header to text."""
    monkeypatch.setattr(
        "allocenv.evaluation.report.html._gap_charts", lambda results, methods, styles: []
    )  # they are slow

    def cell_texts(html_row):
        cells = re.findall(r"<t[hd]\b.*?</t[hd]>", html_row, re.S)
        return [" ".join(unescape(re.sub(r"<.*?>", "", cell)).split()) for cell in cells]

    def read_summary(results, reference=None):
        html = render_report([SavedEvaluation(results, tmp_path)], reference=reference)
        first_table = html.partition('<h2 id="summary">')[2].partition("</table>")[0]
        headers, *rows = map(cell_texts, re.findall(r"<tr>.*?</tr>", first_table, re.S))
        return [dict(zip(headers[-len(row) :], row, strict=True)) for row in rows]  # a problem is named once

    return read_summary


def test_the_summary_shows_the_users_agent_beside_the_best_rule(summary_of):
    results = results_of(
        oracle_x=[0.1, 0.1], annealing=[0.2, 0.2], best_fit=[0.3, 0.3], mine=[0.399, 0.401], greedy=[0.499, 0.501]
    )

    assert summary_of(results) == [
        {
            "problem": "VM rescheduling",
            "agent": "mine",
            "vs. heuristic": "▼ loss 33.3% ± 4.2 worse",
            "objective": "fragment rate ↓",
            "result": "0.4000",
            "heuristic": "0.3000",
            "naive": "0.5000",
        }
    ]


@pytest.mark.parametrize(
    ("objectives", "verdict"),
    [
        ([0.1, 0.401], "▲ win 28.4% ± 1.8 better"),
        ([0.3, 0.601], "▼ loss 28.7% ± 1.8 worse"),
        ([0.1, 0.45], "= tie 69.3% worse to 112.2% better"),
        ([0.2, 0.5], "= tie equal"),
    ],
)
def test_the_verdict_follows_the_interval_of_the_paired_difference(summary_of, objectives, verdict):
    (row,) = summary_of(results_of(best_fit=[0.2, 0.5], mine=objectives))
    assert row["vs. heuristic"] == verdict


def test_one_instance_gives_no_verdict_in_the_summary_or_in_the_section(summary_of, tmp_path):
    results = results_of(best_fit=[0.2], mine=[0.1])
    page = " ".join(render_report([SavedEvaluation(results, tmp_path)]).split())

    assert summary_of(results)[0]["vs. heuristic"] == "no verdict"
    assert "mine has no verdict. Its mean is 50.0% better, but the sample is too small" in page


def test_a_stored_picture_says_which_method_has_got_a_label():
    results = results_of(best_fit=[0.2], mine=[0.1])
    results = replace(results, pictures={PICTURE: "0.1 for mine."}, details={PICTURED: {PICTURE: "mine"}})

    (evaluation,) = allocenv.compare(results, show="Ours=mine").evaluations
    assert evaluation.results.pictures == {PICTURE: "0.1 for mine. Here, Ours is mine."}


def test_the_users_agents_are_not_compared_with_each_other(summary_of):
    rows = summary_of(results_of(mine=[0.2], mine_sampled=[0.1], annealing=[0.3]))

    assert [row["agent"] for row in rows] == ["mine_sampled", "mine"]
    assert [row["reference"] for row in rows] == ["0.3000"] * 2


def test_a_method_with_a_warning_neither_wins_nor_is_the_one_to_beat(summary_of):
    results = results_of(mine=2 * [0.1], best_fit=2 * [0.2], greedy=2 * [0.3])
    (row,) = summary_of(replace(results, warnings=dict.fromkeys(["mine", "best_fit"], "READS THE FUTURE")))

    assert row["agent"] == "mine (READS THE FUTURE)"
    assert row["reference"] == "0.3000"
    assert row["vs. reference"] == "no verdict"


@pytest.mark.parametrize("others", [{}, {"oracle_x": [0.05]}])
def test_an_agent_without_baselines_gets_no_verdict(summary_of, others):
    (row,) = summary_of(results_of(mine=[0.1], **others))
    assert (row["vs. reference"], row["result"], row["reference"]) == ("no verdict", "0.1000", "–")


def test_without_an_agent_the_summary_shows_the_best_method_beside_the_reference(summary_of):
    results = results_of(oracle_x=[0.1], annealing=[0.2], best_fit=[0.3], greedy=[0.4])
    (row,) = summary_of(results, reference="greedy")

    assert row["agent"] == "annealing"
    assert row["reference"] == "0.4000"


def test_each_problem_has_a_sentence_with_its_verdict(tmp_path):
    html = render_report([SavedEvaluation(results_of(best_fit=[0.2, 0.5], mine=[0.1, 0.401]), tmp_path)])

    assert "Your agent mine beats best_fit: its fragment rate is 0.2505 against 0.3500 (28.4% ± 1.8 better" in html


def test_a_weaker_rival_is_not_called_the_heuristic(summary_of):
    results = replace(results_of(best_fit=[0.2, 0.5], weak=[0.4, 0.7], mine=[0.1, 0.401]), rules=("best_fit", "weak"))

    assert "vs. heuristic" in summary_of(results)[0]
    assert "vs. heuristic" not in summary_of(results, reference="weak")[0]


def test_the_report_defines_the_objective_and_leaves_blank_what_is_not_counted(tmp_path):
    results = results_of(best_fit=[0.2, 0.5, 0.3], mine=[0.1, 0.5, 0.4])
    rows = [replace(row, decisions=None if row.method == "best_fit" else 7) for row in results.rows]

    html = render_report([SavedEvaluation(replace(results, rows=rows), tmp_path)])

    assert "The fragment rate is the share of the free cores" in html
    assert "1 / 1 / 1" in html
    assert re.search(r'<td data-value="7">\s*7.0\s*</td>', html)
    assert re.search(r'<td data-value="nan">\s*</td>', html)


# In a browser

MEASURE_IN_FRAME = """
const frame = Object.assign(document.createElement("iframe"), {width: WIDTH, height: 900});
frame.srcdoc = document.querySelector("style").outerHTML + document.querySelector("main").outerHTML;
frame.onload = () => {
  const page = frame.contentDocument;
  const all = (selector) => [...page.querySelectorAll(selector)];
  setResult({
    overflow: page.documentElement.scrollWidth - page.documentElement.clientWidth,
    verdictEnds: all(".overview .badge, .overview .amount").map((each) => each.getBoundingClientRect().right),
    labelSizes: all("svg text").map((text) => parseFloat(text.style.fontSize) * text.ownerSVGElement.getScreenCTM().a),
  });
};
document.body.append(frame);
"""


@pytest.mark.slow
@pytest.mark.parametrize("width", [1280, 640, 390])
def test_a_narrow_window_shows_the_verdicts_and_legible_charts(report, width):
    page = browse(report, UNFOLD + MEASURE_IN_FRAME.replace("WIDTH", str(width))).result

    assert page["overflow"] == 0
    assert 0 < min(page["verdictEnds"]) <= max(page["verdictEnds"]) <= width
    assert min(page["labelSizes"]) >= 8


@pytest.mark.slow
def test_the_page_loads_without_errors_its_tables_sort_and_its_charts_fit(report):
    page, errors = browse(report, UNFOLD + SORT_AND_MEASURE)

    assert errors == []

    assert page["byName"] == sorted(page["initial"], key=str.lower)
    assert page["byObjective"] == page["initial"]  # the table starts with the best method
    assert page["byObjectiveAgain"] == page["initial"][::-1]
    assert page["objectiveSort"] == "descending"
    assert page["nameSort"] is None
    assert not page["tableScrolls"]

    assert len(page["chartWidths"]) == N_CHARTS
    assert min(page["chartWidths"]) > 200
    assert page["partsOutside"] == []
    assert page["clippedMarkers"] == 0


@pytest.mark.slow
@pytest.mark.parametrize("dark", [False, True])
def test_the_page_has_no_serious_accessibility_violation(report, dark):
    axe = pytest.importorskip("axe_core_python", reason="needs axe-core-python (extra dev)")
    axe_code = (Path(axe.__file__).parent / "axe.min.js").read_text("utf-8").replace("</script", "<\\/script")

    audit = browse(report, f"{axe_code};{UNFOLD}{RUN_AXE}", dark).result

    assert audit["dark"] == dark
    assert audit["passedChecks"] > 15
    assert [violation for violation in audit["violations"] if violation["impact"] in ("serious", "critical")] == []


@pytest.mark.slow
def test_the_browser_helper_reports_script_errors(tmp_path):
    file = tmp_path / "bad.html"
    file.write_text("<html><body><script>nowhere();</script></body></html>")

    assert "nowhere is not defined" in browse(file, "setResult({});").errors[0]

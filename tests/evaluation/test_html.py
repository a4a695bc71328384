"""The HTML report is self-contained, sortable and accessible, and contains the results."""

import numpy as np
import pytest

from allocenv.core.rows import Row
from allocenv.evaluation.charts import LearningCurve
from allocenv.evaluation.html import SavedEvaluation, render_report
from allocenv.evaluation.result_files import PICTURE
from allocenv.evaluation.results import Results
from tests.support.browser import browse

METHODS = {
    "annealing": "search",
    "exact": "exact",
    "planner": "planner",
    "two_stage": "agent",
    "greedy": "rule",
    "oracle_search": "oracle",
    "first_fit": "rule",
    "best_fit": "rule",
    "random <b>": "rule",
    "peek": "rule",
}


def made_up(problem, seed):
    """Ten methods on twelve instances, the searches with three limits."""
    rng = np.random.default_rng(seed)
    rows = []
    for limit in (0.01, 0.1, 1.0):
        for k, (name, kind) in enumerate(METHODS.items()):
            if limit == 1.0 or kind in ("search", "exact", "planner"):
                for i in range(12):
                    objective = 0.3 + 0.02 * k / limit**0.1 + float(rng.normal(0, 0.01))
                    rows.append(
                        Row(name, f"i{i}", 0.6, objective, 0.2, 5, True, limit * (k + 1) / 10, limit, 0, limit, 1.5)
                    )
    told = {"command": f"allocenv evaluate {problem}", "machine": "2 x something", "seed": 0}
    return Results(
        problem,
        "default",
        "an objective, lower is better",
        rows,
        METHODS,
        {"peek": "READS THE FUTURE"},
        {f"i{i}": f"{i:016x}" for i in range(12)},
        {},
        told,
        {PICTURE: "The instance i0 under the best plan."},
    )


@pytest.fixture(scope="module")
def report(tmp_path_factory):
    from matplotlib.figure import Figure

    folder = tmp_path_factory.mktemp("report")
    Figure(figsize=(6, 3)).savefig(folder / PICTURE)
    evaluations = [
        SavedEvaluation(made_up(name, i), folder) for i, name in enumerate(("vm", "storage", "task", "budget"))
    ]
    curve = LearningCurve(
        "two_stage", 50_000 * np.arange(3), np.arange(3.0), np.array([[0.5], [0.4], [0.35]]), {"greedy": 0.42}
    )
    file = folder / "report.html"
    file.write_text(render_report(evaluations, [curve]))
    return file


def test_it_is_small_and_needs_no_network(report):
    text = report.read_text()
    assert len(text) < 5e6
    outside = text.replace("http://www.w3.org", "").replace('src="data:', "").replace('href="data:', "")
    assert "http:" not in outside
    assert "https:" not in outside
    assert "src=" not in outside


def test_it_contains_the_results(report):
    text = report.read_text()
    for word in ("annealing", "READS THE FUTURE", "reads the future", "random &lt;b&gt;", "allocenv evaluate storage"):
        assert word in text
    assert "<b>" not in text
    assert text.count("<svg") == 4 * 3 + 2  # three charts a problem, and the learning curve by steps and by minutes
    assert ">100,000<" in text
    assert text.count("<img alt=") == 4


def test_the_summary_names_the_best_method_whatever_the_reference(tmp_path):
    assert "annealing (search)" in render_report([SavedEvaluation(made_up("vm", 0), tmp_path)], reference="greedy")


def test_it_loads_without_errors_and_its_tables_sort_and_its_charts_fit(report):
    seen = browse(
        report,
        """
        const table = document.querySelector("table.sortable");
        const names = () => [...table.tBodies[0].rows].map((row) => row.cells[0].textContent);
        const first = names();
        const head = table.tHead.rows[0].cells;
        head[0].querySelector("button").click();
        const byName = names();
        head[2].querySelector("button").click();
        const byObjective = names();
        head[2].querySelector("button").click();
        const back = names();
        const charts = [...document.querySelectorAll("figure svg")];
        tell({first, byName, byObjective, back,
              sort: head[2].getAttribute("aria-sort"), other: head[0].getAttribute("aria-sort"),
              scrolls: table.offsetWidth > table.parentElement.clientWidth,
              charts: charts.length,
              wide: charts.every((svg) => svg.getBoundingClientRect().width > 200),
              cut: charts.flatMap((svg) => {
                const frame = svg.getBoundingClientRect();
                return [...svg.querySelectorAll("text, g:not([clip-path]) > use")].filter((part) => {
                  const box = part.getBoundingClientRect();
                  return box.left < frame.left - 1 || box.right > frame.right + 1
                      || box.top < frame.top - 1 || box.bottom > frame.bottom + 1;
                }).map((part) => part.outerHTML);
              }),
              clipped: charts.flatMap((svg) => [...svg.querySelectorAll("g[clip-path] > use")]).length});
        """,
    )
    told = seen.told
    assert seen.errors == []
    assert told["byName"] == sorted(told["first"], key=str.lower)
    assert told["byObjective"] == told["first"]  # the best stands first
    assert told["back"] == told["first"][::-1]
    assert (told["sort"], told["other"]) == ("descending", None)
    assert told["charts"] == 14
    assert not told["scrolls"]
    assert told["wide"]
    assert (told["cut"], told["clipped"]) == ([], 0)


@pytest.mark.parametrize("dark", [False, True])
def test_it_has_no_serious_accessibility_violation(report, dark):
    axe = pytest.importorskip("axe_core_python", reason="needs axe-core-python (extra dev)")
    from pathlib import Path

    code = (Path(axe.__file__).parent / "axe.min.js").read_text().replace("</script", "<\\/script")
    seen = browse(
        report,
        f"""{code};
        axe.run(document).then((found) => tell({{
          dark: matchMedia("(prefers-color-scheme: dark)").matches, passed: found.passes.length,
          faults: found.violations.map((v) => [v.impact, v.id, v.nodes.length, v.nodes[0].html.slice(0, 200)]),
        }}));""",
        dark,
    )
    assert seen.told["dark"] == dark
    assert seen.told["passed"] > 15
    assert [fault for fault in seen.told["faults"] if fault[0] in ("serious", "critical")] == []


def test_the_browser_helper_reports_script_errors(tmp_path):
    file = tmp_path / "bad.html"
    file.write_text("<html><body><script>nowhere();</script></body></html>")
    assert "nowhere is not defined" in browse(file, "tell({});").errors[0]

"""The comparison table: ranks, gaps, paired differences, footnotes and invalid methods."""

from dataclasses import replace

import numpy as np
import pytest
from rich.console import Console

from allocenv.core.rows import Row
from allocenv.evaluation.results import Results
from allocenv.evaluation.summary import PERCENT, choose_reference, summarize
from allocenv.evaluation.tables import footnotes, latex_table, markdown_table, terminal_table


def row(method, instance, objective, **fields):
    defaults = {"start": 0.5, "bound": -np.inf, "decisions": 4, "legal": True, "wall": 0.25, "cpu": 0.5}
    return Row(method=method, instance=instance, objective=objective, **defaults | fields)


def results_of(*rows, kinds=None, warnings=None):
    provenance = {"command": "allocenv evaluate vm", "machine": "2 x something"}
    return Results("vm", "test", "fragment rate", rows, kinds or {}, warnings or {}, provenance=provenance)


def summaries_by_method(results, reference=None):
    return {summary.method: summary for summary in summarize(results, reference)}


# The best known objectives are 0.2 on i and 0.3 on j, so their mean is 0.25.
RESULTS = results_of(
    row("greedy", "i", 0.4, decisions=2),
    row("exact", "i", 0.2, bound=0.2, proven=True),
    row("greedy", "j", 0.3),
    row("exact", "j", 0.3, bound=0.1, wall=0.75),
)


# Summaries


def test_methods_are_listed_best_first():
    assert [summary.method for summary in summarize(RESULTS)] == ["exact", "greedy"]


def test_a_summary_covers_all_instances():
    exact, greedy = summarize(RESULTS)

    assert greedy.objective.mean == pytest.approx(0.35)
    assert greedy.gap == pytest.approx((0.35 - 0.25) / 0.25)
    assert greedy.best_fraction == 0.5
    assert greedy.decisions == 3
    assert greedy.n_proven == 0

    assert exact.gap == 0
    assert exact.best_fraction == 1
    assert exact.n_proven == 1
    assert exact.wall == pytest.approx(0.5)


def test_a_method_with_an_illegal_plan_is_not_ranked():
    results = results_of(row("cheat", "i", 0.1, legal=False), row("honest", "i", 0.2), row("slow", "i", 0.3))

    honest, slow, cheat = summarize(results)

    assert honest.method == "honest"
    assert honest.gap == 0
    assert honest.best_fraction == 1
    assert slow.difference.mean == pytest.approx(0.1)
    assert np.isnan(cheat.gap)
    assert "| cheat (ILLEGAL) | rule | 0.1000 | – | – | – | – |" in markdown_table(results)


def test_a_method_with_a_warning_is_marked_and_does_not_set_the_best_known_objective():
    results = results_of(row("cheat", "i", 0.1), row("honest", "i", 0.2), warnings={"cheat": "READS THE FUTURE"})

    honest, _ = summarize(results)

    assert honest.gap == 0
    assert honest.best_fraction == 1
    assert "| cheat (READS THE FUTURE) |" in markdown_table(results)


def test_a_table_of_only_illegal_plans_has_no_gap():
    (summary,) = summarize(results_of(row("cheat", "i", 0.1, legal=False)))

    assert np.isnan(summary.gap)
    assert summary.best_fraction == 0


def test_the_gap_is_a_difference_if_the_best_objective_is_zero():
    results = results_of(row("a", "i", 0.0), row("b", "i", 0.2))

    assert {summary.method: summary.gap for summary in summarize(results)} == {"a": 0, "b": 0.2}
    assert "| 0.2000 | +0.2000 |" in markdown_table(results)


def test_differences_are_paired_by_instance():
    # The instances differ by 5, but `a` is 0.1 below `b` on both.
    results = results_of(row("a", "i", 0.1), row("b", "i", 0.2), row("a", "j", 5.1), row("b", "j", 5.2))

    summaries = summaries_by_method(results, reference="b")

    assert summaries["a"].difference.mean == pytest.approx(-0.1)
    assert summaries["a"].difference.high == pytest.approx(-0.1)
    assert summaries["a"].improvement.mean == 1.0
    assert summaries["b"].difference.mean == 0
    assert summaries["b"].improvement.mean == 0.5


def test_the_default_reference_is_valid_and_no_oracle():
    results = results_of(
        row("oracle_x", "i", 0.1),
        row("cheat", "i", 0.2),
        row("honest", "i", 0.3),
        row("slow", "i", 0.4),
        kinds={"oracle_x": "oracle"},
        warnings={"cheat": "READS THE FUTURE"},
    )

    assert choose_reference(results) == "honest"
    assert choose_reference(results, "slow") == "slow"
    with pytest.raises(ValueError, match="`reference`: expected one of oracle_x, cheat, honest, slow, got 'other'"):
        choose_reference(results, "other")


def test_only_the_longest_time_limit_of_a_method_counts():
    results = results_of(row("a", "i", 0.4, limit=0.1), row("a", "i", 0.2, limit=1.0), row("b", "i", 0.3))

    assert {summary.method: summary.objective.mean for summary in summarize(results)} == {"a": 0.2, "b": 0.3}


def test_seeds_are_averaged_within_their_instance():
    results = results_of(row("a", "i", 0.1), row("a", "i", 0.3, seed=1), row("b", "i", 0.2), row("b", "i", 0.2, seed=1))

    summary = summaries_by_method(results, reference="b")["a"]

    assert summary.objective.mean == pytest.approx(0.2)
    assert summary.difference.mean == pytest.approx(0.0)
    assert summary.best_fraction == 0.5  # one of its two runs reaches the best known objective


# Formats


def test_the_markdown_table_is_followed_by_the_command_that_reproduces_it():
    header, alignments, exact, greedy, empty_line, footer, end = markdown_table(RESULTS).split("\n")

    assert header == (
        "| method | kind | objective (95 %) | gap to best | difference to exact | best or tied | proven optimal "
        "| time (s) | CPU time (s) |"
    )
    assert alignments == "| --- | --- " + "| ---: " * 7 + "|"
    assert exact.startswith("| exact | rule | 0.2500 [0.2000, 0.3000] | 0.00 % | +0.0000 | 100 % | 1/2 |")
    assert greedy.startswith("| greedy | rule | 0.3500 [")
    assert " | 50 % | 0/2 | 0.25 | 0.5 |" in greedy

    assert footer.startswith("`allocenv evaluate vm`; 2 instances, 95 % BCa bootstrap intervals over instances; ")
    assert footer.endswith("2 x something.")
    assert empty_line == end == ""


def test_the_terminal_table_has_a_title_and_the_gaps():
    console = Console(width=260)

    with console.capture() as capture:
        console.print(terminal_table(RESULTS))

    assert "vm, test: 2 instances; fragment rate" in capture.get()
    assert "40.00 %" in capture.get()


def test_the_latex_table_names_its_problem_and_escapes_its_cells():
    lines = latex_table(results_of(row("best_fit", "i", 0.2))).splitlines()

    assert lines[0] == "% vm, test: 1 instance; fragment rate"
    assert lines[1] == r"\begin{tabular}{llrrrrrrr}"
    assert lines[5].startswith(r"best\_fit & rule & 0.2000 & 0.00 \% & ")


def test_rounding_noise_does_not_print_as_a_negative_gap():
    assert PERCENT.text(-1e-17) == "0.00 %"
    assert PERCENT.text(-0.01) == "-1.00 %"


# Footnotes


def test_the_mean_bound_is_printed_only_if_every_instance_has_one():
    with_all_bounds = replace(RESULTS, bounds={"i": 0.2, "j": 0.1})
    with_one_bound = replace(RESULTS, bounds={"i": 0.2})

    assert footnotes(with_all_bounds) == ["Bound: no method can have a mean objective below 0.1500."]
    assert footnotes(with_one_bound) == []


def test_an_exact_solver_without_a_proof_is_marked_as_out_of_time():
    table = markdown_table(replace(RESULTS, kinds={"exact": "exact"}))

    assert "| exact (out of time) | exact |" in table
    assert "exact ran out of time in 1 of 2 runs" in table
    assert "| greedy | rule |" in table

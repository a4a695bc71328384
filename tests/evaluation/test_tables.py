"""The comparison table: ranks, gaps, paired differences, and invalid methods."""

import numpy as np
import pytest
from rich.console import Console

from allocenv.core.rows import Row
from allocenv.evaluation.results import Results
from allocenv.evaluation.summary import PERCENT, choose_reference, summarize
from allocenv.evaluation.tables import markdown_table, terminal_table


def row(method, instance, objective, **other):
    values = {"start": 0.5, "bound": -np.inf, "decisions": 4, "legal": True, "wall": 0.25, "cpu": 0.5} | other
    return Row(method=method, instance=instance, objective=objective, **values)


def results(*rows, kinds=None, warnings=None):
    provenance = {"command": "allocenv evaluate vm", "machine": "2 x something"}
    return Results("vm", "default", "fragment rate", rows, kinds or {}, warnings or {}, provenance=provenance)


# Best known: 0.2 on i, 0.3 on j, a mean of 0.25.
ROWS = results(
    row("greedy", "i", 0.4, decisions=2),
    row("exact", "i", 0.2, bound=0.2),
    row("greedy", "j", 0.3),
    row("exact", "j", 0.3, bound=0.1, wall=0.75),
)


def test_methods_are_listed_best_first():
    assert [summary.method for summary in summarize(ROWS)] == ["exact", "greedy"]


def test_a_summary_covers_all_instances():
    exact, greedy = summarize(ROWS)
    assert greedy.objective.mean == pytest.approx(0.35)
    assert greedy.gap == pytest.approx(0.1 / 0.25)  # 0.35 over a mean best of 0.25
    assert greedy.best_fraction == 0.5
    assert greedy.decisions == 3
    assert greedy.n_proven == 0
    assert (exact.gap, exact.best_fraction, exact.n_proven) == (0, 1, 1)
    assert exact.wall == pytest.approx(0.5)


def test_a_method_with_an_illegal_plan_is_not_ranked():
    case = results(row("cheat", "i", 0.1, legal=False), row("honest", "i", 0.2), row("slow", "i", 0.3))
    honest, slow, cheat = summarize(case)
    assert (honest.method, honest.gap, honest.best_fraction) == ("honest", 0, 1)
    assert slow.difference.mean == pytest.approx(0.1)
    assert np.isnan(cheat.gap)
    assert "| cheat (ILLEGAL) | rule | 0.1000 [0.1000, 0.1000] | – | – | – | – |" in markdown_table(case)


def test_a_table_of_illegal_plans_alone_has_no_gap():
    (summary,) = summarize(results(row("cheat", "i", 0.1, legal=False)))
    assert np.isnan(summary.gap)
    assert summary.best_fraction == 0


def test_where_the_best_is_zero_the_gap_is_the_difference():
    case = results(row("a", "i", 0.0), row("b", "i", 0.2))
    assert {summary.method: summary.gap for summary in summarize(case)} == {"a": 0, "b": 0.2}
    assert "| 0.2000 | +0.2000 [" in markdown_table(case)  # 0.2 is no percentage of zero


def test_the_markdown_can_be_checked_by_the_command_below_it():
    head, rule, exact, greedy, empty, note, end = markdown_table(ROWS).split("\n")
    assert head == (
        "| method | kind | objective (95 %) | gap to best | difference to exact | best or tied | proven optimal "
        "| time (s) | CPU time (s) |"
    )
    assert rule == "| --- | --- " + "| ---: " * 7 + "|"
    assert exact.startswith(
        "| exact | rule | 0.2500 [0.2000, 0.3000] | 0.00 % | +0.0000 [+0.0000, +0.0000] | 100 % | 1/2 |"
    )
    assert greedy.startswith("| greedy | rule | 0.3500 [")
    assert " | 50 % | 0/2 | 0.25 | 0.5 |" in greedy
    assert note.startswith("`allocenv evaluate vm`; 2 instances, 95 % BCa bootstrap intervals over instances; ")
    assert note.endswith("2 x something.")
    assert (empty, end) == ("", "")


def test_the_terminal_shows_the_same_cells():
    console = Console(width=260)
    with console.capture() as shown:
        console.print(terminal_table(ROWS))
    assert "vm, default: 2 instances; fragment rate" in shown.get()
    assert "40.00 %" in shown.get()


def test_differences_are_paired_by_instance():
    # To b, a lies 0.1 lower on every instance, however different the instances are.
    summaries = {
        summary.method: summary
        for summary in summarize(
            results(row("a", "i", 0.1), row("b", "i", 0.2), row("a", "j", 5.1), row("b", "j", 5.2)), "b"
        )
    }
    assert summaries["a"].difference.mean == pytest.approx(-0.1)
    assert summaries["a"].difference.high == pytest.approx(-0.1)
    assert summaries["a"].improvement.mean == 1.0
    assert summaries["b"].difference.mean == 0
    assert summaries["b"].improvement.mean == 0.5


def test_the_default_reference_is_valid_and_no_oracle():
    case = results(
        row("oracle_x", "i", 0.1),
        row("cheat", "i", 0.2),
        row("honest", "i", 0.3),
        row("slow", "i", 0.4),
        kinds={"oracle_x": "oracle"},
        warnings={"cheat": "READS THE FUTURE"},
    )
    assert choose_reference(case) == "honest"
    assert choose_reference(case, "slow") == "slow"
    with pytest.raises(ValueError, match="`reference`: expected one of oracle_x, cheat, honest, slow, got 'who'"):
        choose_reference(case, "who")


def test_a_method_with_a_warning_is_marked_and_not_the_best_known():
    case = results(row("cheat", "i", 0.1), row("honest", "i", 0.2), warnings={"cheat": "READS THE FUTURE"})
    honest, _ = summarize(case)
    assert (honest.gap, honest.best_fraction) == (0, 1)
    assert "| cheat (READS THE FUTURE) |" in markdown_table(case)


def test_of_several_limits_the_longest_counts():
    case = results(row("a", "i", 0.4, limit=0.1), row("a", "i", 0.2, limit=1.0), row("b", "i", 0.3))
    assert {summary.method: summary.objective.mean for summary in summarize(case)} == {"a": 0.2, "b": 0.3}


def test_seeds_are_averaged_within_their_instance():
    case = results(
        row("a", "i", 0.1),
        row("a", "i", 0.3, seed=1),
        row("b", "i", 0.2),
        row("b", "i", 0.2, seed=1),
    )
    summaries = {summary.method: summary for summary in summarize(case, "b")}
    assert summaries["a"].objective.mean == pytest.approx(0.2)
    assert summaries["a"].difference.mean == pytest.approx(0.0)
    assert summaries["a"].best_fraction == 0.5  # of the two runs; 0.3 is above the best known, 0.1


def test_rounding_noise_is_no_negative_gap():
    assert PERCENT.text(-1e-17) == "0.00 %"
    assert PERCENT.text(-0.01) == "-1.00 %"

"""The comparison table: ranks, gaps, paired differences, footnotes and invalid methods."""

import itertools
import re
from dataclasses import replace

import numpy as np
import pytest

from allocenv.agents.files.runs import CheckpointInfo
from allocenv.agents.files.step_unit import DECISIONS, StepUnit
from allocenv.core.instances.instance_sets import GIVEN_SET
from allocenv.core.reporting.rows import Column, Row
from allocenv.evaluation.analysis.summary import PERCENT, choose_reference, summarize
from allocenv.evaluation.results import Results
from allocenv.evaluation.tables.latex import latex_table
from allocenv.evaluation.tables.sentences import footnotes, table_title
from allocenv.evaluation.tables.text import markdown_table, print_table
from allocenv.utils.display.console import printed_text
from allocenv.utils.notes import Note, Weight


def row(method, instance, objective, **fields):
    defaults = {"start": 0.5, "bound": -np.inf, "decisions": 4, "legal": True, "wall": 0.25, "cpu": 0.5}
    return Row(method=method, instance=instance, objective=objective, **defaults | fields)


def results_of(*rows, kinds=None, warnings=None):
    provenance = {"command": "allocenv evaluate vm", "machine": "2 x something"}
    return Results("vm", "test", "fragment rate", rows, kinds or {}, warnings or {}, provenance=provenance)


def results_by_instance(**costs_by_method):
    """Return results in which `greedy` is the naive method, `rule` the best rule, and `mine` the user's agent."""
    rows = [
        row(method, f"i{index}", float(cost))
        for method, costs in costs_by_method.items()
        for index, cost in enumerate(costs)
    ]
    kinds = {"greedy": "naive", "mine": "yours", "planner": "planner"}
    return replace(results_of(*rows, kinds=kinds), naive="greedy", rules=("rule", "other_rule"))


def words_of(results):
    return " ".join(str(results).split())


def details_of(results):
    return " ".join(printed_text(lambda console: print_table(results, console=console, details=True)).split())


def summaries_by_method(results, reference=None):
    return {summary.method: summary for summary in summarize(results, reference)}


# The best known objectives are 0.2 on i and 0.3 on j.
RESULTS = results_of(
    row("greedy", "i", 0.4, decisions=2),
    row("exact", "i", 0.2, bound=0.2, proven=True),
    row("greedy", "j", 0.3),
    row("exact", "j", 0.3, bound=0.1, wall=0.75),
)


# Summaries


def test_methods_are_listed_best_first():
    assert [summary.method for summary in summarize(RESULTS)] == ["exact", "greedy"]


def test_a_table_keeps_the_digits_of_tiny_objectives():
    words = words_of(results_by_instance(greedy=[8e-10, 8e-10], rule=[5e-10, 5e-10], mine=[2e-10, 2e-10]))

    assert "2.000e-10 60.0% better" in words


def test_a_summary_covers_all_instances():
    exact, greedy = summarize(RESULTS)

    assert greedy.objective.mean == pytest.approx(0.35)
    assert greedy.gap == pytest.approx(((0.4 - 0.2) / 0.2 + 0) / 2)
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
    assert "| cheat (ILLEGAL) | heuristic | – | – | 0.25 |" in markdown_table(results)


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
    assert "| 0.2000 | 0.2000 worse |" in markdown_table(results)


def test_differences_are_paired_by_instance():
    # The instances differ by 5, but `a` is 0.1 below `b` on each.
    results = results_by_instance(a=5 * np.arange(6) + 0.1, b=5 * np.arange(6) + 0.2)

    summaries = summaries_by_method(results, reference="b")

    assert summaries["a"].difference.mean == pytest.approx(-0.1)
    assert summaries["a"].difference.high == pytest.approx(-0.1)
    assert summaries["a"].win_rate == 1.0
    assert summaries["b"].difference.mean == 0
    assert summaries["b"].win_rate == 0.5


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
    with pytest.raises(
        ValueError, match="`reference`: expected one of oracle_x, cheat, honest, slow, heuristic, got 'other'"
    ):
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


# Scores and verdicts

SCORED = results_by_instance(
    planner=[3.0, 4.1, 4.9], mine=[4.0, 6.0, 6.5], rule=[5.0, 6.0, 7.0], other_rule=[8, 8, 8], greedy=[8.9, 10.0, 11.1]
)


def test_every_method_is_compared_with_the_best_rule():
    table = SCORED.to_pandas()

    assert table.score.tolist() == pytest.approx([1.5, 1.125, 1.0, 0.5, 0.0])
    assert table.verdict.dropna().to_dict() == {
        "planner": "better",
        "mine": "undecided",
        "other_rule": "undecided",
        "greedy": "worse",
    }
    assert "mine yours 1.12 ± 0.31 5.500 8.3% ± 20.7 better* 0.25" in details_of(SCORED)
    assert "* Not significant." in markdown_table(SCORED)


def test_another_reference_leaves_the_scores_as_they_are():
    assert summaries_by_method(SCORED, "planner")["mine"].score == summaries_by_method(SCORED)["mine"].score


def test_instances_that_were_passed_as_objects_are_described_in_words():
    rows = [row("greedy", f"given-{index}", 0.4) for index in range(4)]
    results = Results("vm", GIVEN_SET, "cost", rows, {"greedy": "naive"})

    assert table_title(results) == "vm: cost ↓, on 4 instances of your own"


@pytest.mark.parametrize(
    ("results", "sentence"),
    [
        (results_by_instance(rule=[1, 5], other_rule=[6, 6], greedy=[4, 4]), "the lead of rule over greedy is not"),
        (results_by_instance(rule=[1, 1.1], greedy=[4, 4]), "To get a score, add naive,heuristic to --against."),
    ],
)
def test_without_a_scale_a_sentence_takes_the_place_of_the_score(results, sentence):
    assert sentence in details_of(results)
    assert "kind objective" in details_of(results)
    assert results.to_pandas().score.isna().all()


def test_without_the_best_rule_the_reference_is_another_rule_and_no_search_or_agent():
    assert choose_reference(results_by_instance(mine=[1], planner=[2], first_fit=[3], greedy=[4])) == "first_fit"


def test_a_gain_has_its_natural_sign_wherever_it_is_shown():
    results = results_by_instance(mine=[-7.0, -8.1, -8.9], rule=[-5.0, -6.0, -7.0])
    results = replace(results, objective="value", higher_is_better=True, bounds=dict.fromkeys(results.labels, -9.0))

    mine = results.to_pandas().loc["mine"]

    assert "value ↑" in words_of(results)
    assert "mine yours 8.000 33.3% ± 4.1 better" in words_of(results)
    assert "a mean objective above 9.000." in details_of(results)
    assert "| 8.000 ± 2.370 | 33.3% ± 4.1 better |" in markdown_table(results)
    assert mine.low < mine.objective == pytest.approx(8.0)
    assert 0 < mine.difference_low < mine.difference < mine.difference_high
    assert results.to_pandas(per_instance=True).objective[0] == 7.0


def test_seeds_that_only_repeat_a_result_give_no_verdict():
    rows = [row(method, "i", cost, seed=seed) for method, cost in {"a": 0.1, "b": 0.2}.items() for seed in range(10)]
    assert summaries_by_method(results_of(*rows), "b")["a"].verdict is None


@pytest.mark.slow
@pytest.mark.parametrize(("n_instances", "n_seeds", "n_runs"), [(2, 1, 1), (5, 1, 1), (1, 3, 1), (8, 1, 2)])
def test_equal_methods_rarely_get_a_verdict(n_instances, n_seeds, n_runs):
    rng = np.random.default_rng(0)
    plays = list(itertools.product(range(n_instances), range(n_seeds)))

    verdicts = []
    for _ in range(300):
        luck = rng.normal(size=n_runs) * (n_runs > 1)
        rows = [row("rule", str(index), rng.normal(), seed=seed) for index, seed in plays]
        for run, (index, seed) in itertools.product(range(n_runs), plays):
            rows.append(row("mine", str(index), luck[run] + rng.normal(), seed=seed, run=run))
        verdicts.append(summaries_by_method(results_of(*rows), "rule")["mine"].verdict)

    assert verdicts.count("undecided") >= 0.92 * len(verdicts)  # 0.95, less twice the error of 300 draws


# Checkpoints


@pytest.mark.parametrize(
    ("checkpoint", "name", "note", "warnings"),
    [
        (
            CheckpointInfo(True, 2000, 4096, 4000),
            "mine (checkpoint at 1,000 of 2,048 decisions)",
            "the best checkpoint of mine (after 1,000 decisions)",
            [],
        ),
        (CheckpointInfo(False, 4096, 4096, 4000), "mine", "the last checkpoint of mine (after 2,048 decisions)", []),
        (
            CheckpointInfo(False, 1000, 2000, 4000),
            "mine (checkpoint at 500 of 1,000 decisions, unfinished)",
            "a checkpoint of mine (after 500 decisions)",
            ["unfinished, at 1,000 of 2,000 decisions"],
        ),
        (
            CheckpointInfo(True, 0, 4000, 4000),
            "mine (UNTRAINED)",
            "the best checkpoint of mine (after 0 decisions)",
            ["its initial weights"],
        ),
        (
            CheckpointInfo(True, 8, 8, 8, edited_code=("my:Net",)),
            "mine (file changed)",
            "the best checkpoint of mine (after 4 decisions)",
            ["my:Net"],
        ),
    ],
)
def test_a_note_names_an_agents_checkpoint(checkpoint, name, note, warnings):
    results = replace(SCORED, checkpoints={"mine": (replace(checkpoint, unit=StepUnit(DECISIONS, 0.5)),)})

    assert f"The table shows {note}." in markdown_table(results)
    plain_name = re.sub(r"checkpoint at [\d,]+ of [\d,]+ decisions(, )?", "", name).removesuffix(
        " ()"
    )  # a note has the checkpoint
    assert f"\n{plain_name} & " in latex_table(results)
    assert ("mine: checkpoint at" in latex_table(results)) == (plain_name != name)
    assert f"| {name} | yours | 1.12" in markdown_table(results)
    assert words_of(results).count("Warning: mine") == len(warnings)
    assert all(warning in words_of(results) for warning in warnings)


# Formats


def test_a_column_that_is_the_same_in_every_row_is_left_out():
    rows = [row("a", "i", 0.1, metrics={"same": 1, "own": 1}), row("b", "i", 0.2, metrics={"same": 1, "own": 2})]
    results = replace(results_of(*rows), columns=(Column("same", "same"), Column("own", "own")))

    assert markdown_table(results).startswith("| method | kind | objective | vs. a | time (s) | own |")
    assert "method same own" in details_of(results)  # the details have all metrics
    assert "own" not in words_of(results)


def test_the_markdown_table_is_followed_by_the_command_that_reproduces_it():
    header, alignments, exact, greedy, empty_line, footer, end = markdown_table(RESULTS).split("\n")

    assert header == "| method | kind | objective | vs. exact | time (s) | proven optimal |"
    assert alignments == "| --- | --- | ---: | ---: | ---: | ---: |"
    assert exact == "| exact | heuristic | 0.2500 ± 0.6353 |  | 0.5 | 1/2 |"
    assert greedy == r"| greedy | heuristic | 0.3500 ± 0.6353 | 40.0% ± 508.2 worse\* | 0.25 |  |"

    assert footer.startswith("`allocenv evaluate vm`; test; 2 instances; fragment rate, lower is better; 2 x some")
    assert "the 95% confidence interval (Student's t) over instances." in footer
    assert empty_line == end == ""


def test_the_terminal_has_a_title_and_shows_times_only_beside_a_search():
    assert words_of(RESULTS).startswith("vm: fragment rate ↓, on 2 instances of test method kind objective vs. exact ─")
    assert "(s)" in words_of(SCORED)


def test_a_notebook_gets_the_table_as_html_in_which_no_name_is_markup():
    table = results_of(row("<b>", "i", 0.1), row("slow", "i", 0.2))._repr_html_()

    assert "<tr><td>slow</td><td>heuristic</td><td>0.2000</td><td>100.0% worse</td></tr>" in table
    assert "<b>" not in table


def test_the_latex_table_names_its_problem_and_escapes_its_cells():
    lines = latex_table(results_of(row("best_fit", "i", 0.2))).splitlines()

    assert lines[0] == "% vm: fragment rate ↓, on 1 instance of test"
    assert lines[1] == r"\begin{tabular}{lrr}"
    assert lines[5].startswith(r"best\_fit & $0.2000$ & $0.25$ ")


def test_the_latex_table_has_plain_names_and_only_the_interval_of_the_difference():
    seeds = [row("mine", f"i{index}", 1.0 + index + 0.1 * run, run=run) for index in range(6) for run in range(3)]
    results = results_by_instance(rule=2.0 + np.arange(6))

    table = latex_table(replace(results, rows=[*results.rows, *seeds]))

    assert r"mine & $3$ & $3.600$ & 20.0\% $\pm$ 5.5 better &" in table
    assert "rule &  & $4.500$ &  &" in table
    assert "training seeds" in table


def test_a_long_name_stays_on_one_line():
    name = "two_stage [my_variants.OneMoreFeature]"
    rows = [replace(entry, method=name) if entry.method == "mine" else entry for entry in SCORED.rows]

    assert f"\n{name} " in str(replace(SCORED, rows=rows))


def test_rounding_noise_does_not_print_as_a_negative_gap():
    assert PERCENT.text(-1e-17) == "0.00%"
    assert PERCENT.text(-0.01) == "-1.00%"


# Footnotes


def test_the_mean_bound_is_printed_only_if_every_instance_has_one():
    with_all_bounds = replace(RESULTS, bounds={"i": 0.2, "j": 0.1})
    with_one_bound = replace(RESULTS, bounds={"i": 0.2})

    assert footnotes(with_all_bounds) == [
        Note("Bound: no method can have a mean objective below 0.1500.", Weight.DETAIL)
    ]
    assert footnotes(with_one_bound) == []


def test_an_exact_solver_without_a_proof_is_out_of_time_only_if_it_has_used_its_time():
    def table_with(**fields):
        rows = [replace(row, **fields) if row.method == "exact" else row for row in RESULTS.rows]
        return markdown_table(replace(RESULTS, rows=rows, kinds={"exact": "exact"}))

    table = table_with(limit=0.75)

    assert "out of time" not in table_with(limit=1.0)
    assert "out of time" in table_with(limit=1.0, out_of_time=True)
    assert "| exact (out of time) | exact |" in table
    assert "exact ran out of time in 1 of 2 runs" in table
    assert "| greedy | heuristic |" in table


def test_a_rule_that_its_limit_has_stopped_is_marked_but_a_search_is_not():
    rows = [row(method, "i", 0.2, out_of_time=True, limit=0.5) for method in ("pop", "annealing", "mine_sampled")]
    results = results_of(*rows, kinds={"annealing": "search", "mine_sampled": "yours"})
    results = replace(results, searches={"mine_sampled": "mine"})

    assert results.to_pandas().out_of_time.to_dict() == {"pop": True, "annealing": False, "mine_sampled": False}
    assert "pop (out of time)" in words_of(results)
    assert "a fixed amount of work, which takes 0.5 s on our reference machine." in markdown_table(results)


def test_the_terminal_has_only_the_legend_and_the_setting():
    notes = (Note("Read this.", Weight.SETTING), Note("A detail.", Weight.DETAIL))
    details = {"reused": ["greedy"]}
    results = replace(SCORED, notes=notes, details=details, checkpoints={"mine": (CheckpointInfo(True, 9, 9, 9),)})

    assert str(results).endswith("over the instances, for one training seed. * Not significant.\nRead this.")
    assert all(note in details_of(results) for note in ("Score: 0 is greedy", "Read this.", "A detail."))
    assert all(note in markdown_table(results) for note in ("Read this.", "A detail.", "are reused", "checkpoint"))


def test_the_terminal_has_every_caution_and_every_warning():
    cautions = tuple(Note(f"number {number}.", Weight.CAUTION) for number in range(6))
    results = replace(SCORED, notes=cautions, warnings={"mine": "READS THE FUTURE"})

    assert all(text in str(results) for text in [*map(str, cautions), "Warning: mine: reads the future"])

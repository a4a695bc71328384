"""`plan budget --total` plans that many rollouts, for a fair sample of the prompts that are due."""

import csv
from collections import Counter
from pathlib import Path

import pytest

SOURCES = ("math", "code", "logic")
LINES = [f"q{row:03d},{row % 9},8,{SOURCES[row // 40]}" for row in range(120)]


def write_table(lines):
    Path("rates.csv").write_text("\n".join(["prompt_id,correct,rollouts,data_source", *lines]), "utf-8")
    return "rates.csv"


def planned_rows(succeeds, lines, *options):
    succeeds("plan", "budget", "--input", write_table(lines), *options)
    rows = csv.DictReader(Path("out/budget-plan/allocation.csv").read_text("utf-8-sig").splitlines())
    return [row for row in rows if int(row["rollouts"])]


def test_the_batch_has_prompts_of_every_source_whatever_the_order_of_the_lines(succeeds):
    rows = planned_rows(succeeds, LINES, "--total", 256)
    reversed_rows = planned_rows(succeeds, LINES[::-1], "--total", 256)

    assert min(Counter(row["source"] for row in rows)[source] for source in SOURCES) >= 5
    assert {row["prompt_id"] for row in rows} == {row["prompt_id"] for row in reversed_rows}


def test_prompts_with_fewer_visits_come_first(succeeds):
    rows = planned_rows(succeeds, LINES + LINES[:100], "--total", 256)

    assert {row["prompt_id"] for row in rows} >= {f"q{row}" for row in range(100, 120)}


@pytest.mark.parametrize(("total", "group"), [(252, 6), (8, 8), (240, 2), (1024, 64)])
def test_the_plan_has_the_total(total, group, succeeds):
    rows = planned_rows(succeeds, LINES, "--total", total, "--group", group)

    assert sum(int(row["rollouts"]) for row in rows) == total


def test_a_total_that_is_no_multiple_of_the_group_is_refused(fails):
    message = fails("plan", "budget", "--input", write_table(LINES), "--total", 256, "--group", 6)

    assert "such as 252 or 258; got 256" in message

"""The commands `plan budget` and `evaluate budget`."""

import csv
import json
import re

import numpy as np
import pytest

from allocenv import Allocator
from allocenv.evaluation.result_files import read_results

RATES = np.array([0.0, 0.0, 0.1, 0.3, 0.5, 0.8, 1.0, 1.0])


def visits(rng, passes=8):
    """Return rows of prompt id, correct, rollouts and tokens; prompt 4 has long answers."""
    return [
        (f"set/{i}", int(rng.binomial(8, RATES[i])), 8, 8 * (900 if i == 4 else 100))
        for _ in range(passes)
        for i in rng.permutation(len(RATES))
    ]


@pytest.fixture
def history(tmp_path):
    path = tmp_path / "history.csv"
    with open(path, "w", newline="") as file:
        writer = csv.writer(file)
        writer.writerow(("prompt_id", "correct", "rollouts", "tokens"))
        writer.writerows(visits(np.random.default_rng(0)))
    return path


@pytest.fixture
def run(tmp_path):
    """A small run in the format of the real one: 40 prompts, 6 visits."""
    rng = np.random.default_rng(0)
    path = tmp_path / "run.csv"
    rates = rng.beta(0.4, 0.7, 40)

    with open(path, "w", newline="") as file:
        writer = csv.writer(file)
        writer.writerow(("problem_id", "prompt_chars", "n_visits", *(f"k{v}" for v in range(6))))
        writer.writerows((i, 100, 6, *rng.binomial(8, rates[i], 6)) for i in range(40))
    return path


def run_plan(cli, tmp_path, history, *arguments):
    status, out, err = cli("plan", "budget", "--input", history, "--out", "plan", *arguments)
    assert status == 0
    assert err == ""

    with open(tmp_path / "plan" / "allocation.csv", newline="") as file:
        rows = list(csv.DictReader(file))
    return out, {row["prompt_id"]: row for row in rows}, json.loads((tmp_path / "plan" / "allocation.json").read_text())


@pytest.mark.parametrize("rule", ["posterior", "rasch"])
def test_a_plan_gives_most_rollouts_to_prompts_with_mixed_outcomes(cli, tmp_path, history, rule):
    out, rows, plan = run_plan(cli, tmp_path, history, "--total", 64, "--rule", rule)
    rollouts = {name: int(row["rollouts"]) for name, row in rows.items()}

    assert sum(rollouts.values()) == 64
    assert min(rollouts["set/2"], rollouts["set/3"]) > max(rollouts["set/0"], rollouts["set/7"])
    for row in rows.values():
        assert float(row["rate_low"]) <= float(row["expected_rate"]) <= float(row["rate_high"])

    assert {"set/0", "set/1"} <= set(plan["hopeless"])
    assert {"set/6", "set/7"} <= set(plan["solved"])
    assert plan["gain"]["value"] > 0
    assert plan["expected"]["effective_rollouts"] > plan["equal_groups"]["effective_rollouts"]
    assert [row["rollouts"] for row in plan["prompts"]] == list(rollouts.values())
    assert "Gain over equal groups: +" in out
    assert "Probably hopeless" in out
    assert (tmp_path / "plan" / "rollouts_by_rate.png").read_bytes().startswith(b"\x89PNG")


def test_a_plan_with_surplus_rollouts_suggests_a_smaller_total(cli, tmp_path, history):
    out, _, large_plan = run_plan(cli, tmp_path, history, "--total", 600)
    enough = int(re.search(r"hopeless or solved: the other groups .* --total (\d+) would keep 95% ", out)[1])
    out, _, small_plan = run_plan(cli, tmp_path, history, "--total", enough)

    assert small_plan["expected"]["value"] >= 0.95 * large_plan["expected"]["value"]
    assert enough < 300
    assert "would keep" not in run_plan(cli, tmp_path, history, "--total", 24)[0]


@pytest.mark.parametrize(
    ("rewards", "message"),
    [((0, 1), None), ((-1, 1), "Rewards are -1 or 1: 1 counts as correct."), ((-1, 0.5, 2), "graded, from -1 to 2")],
)
def test_a_plan_says_how_rewards_became_rates(cli, tmp_path, rewards, message):
    lines = [f"p{i},{reward}" for i in range(4) for reward in rewards * 2]
    (tmp_path / "rewards.csv").write_text("\n".join(["prompt_id,reward", *lines]))
    out, _, plan = run_plan(cli, tmp_path, "rewards.csv", "--total", 16)

    assert ("Rewards are" in out) == (message is not None)
    assert (message or "") in out
    assert (message or "") in plan["rewards"]


def test_the_saved_allocator_reproduces_the_plan(cli, tmp_path, history):
    _, rows, _ = run_plan(cli, tmp_path, history, "--total", 64)
    allocator = Allocator.load(tmp_path / "plan" / "allocator.npz")
    reallocated = dict(zip(rows, allocator.allocate(list(rows), 64).tolist(), strict=True))

    assert reallocated == {name: int(row["rollouts"]) for name, row in rows.items()}


def test_with_costs_prompts_with_long_answers_get_fewer_rollouts(cli, tmp_path, history):
    _, by_rollouts, _ = run_plan(cli, tmp_path, history, "--total", 64)
    _, by_tokens, plan = run_plan(cli, tmp_path, history, "--total", 64, "--costs")

    assert int(by_tokens["set/4"]["rollouts"]) < int(by_rollouts["set/4"]["rollouts"])
    assert plan["expected"]["tokens"] <= plan["equal_groups"]["tokens"]
    assert plan["expected"]["value"] > plan["equal_groups"]["value"]


def test_json_lines_give_the_same_plan(cli, tmp_path, history):
    _, rows, _ = run_plan(cli, tmp_path, history, "--total", 64)
    fields = ("prompt_id", "correct", "rollouts", "tokens")
    lines = [json.dumps(dict(zip(fields, visit, strict=True))) for visit in visits(np.random.default_rng(0))]
    (tmp_path / "history.jsonl").write_text("\n".join(lines))

    assert run_plan(cli, tmp_path, tmp_path / "history.jsonl", "--total", 64)[1] == rows


def test_an_evaluation_writes_what_it_shows(cli, tmp_path, run):
    options = ("--part", "all", "--seeds", 2, "--rules", "posterior,knapsack_rl", "--out", "figures")
    status, out, err = cli("evaluate", "budget", "--run", run, *options)

    assert status == 0
    assert err == ""

    message = " ".join(out.split())
    assert (
        "run.csv, all: 40 prompts, 4 passes after 2 of equal groups, 8 rollouts per prompt: 1 instance, 2 seeds"
        in message
    )

    results = read_results(tmp_path / "figures")
    assert {*results.pictures, "rows.csv"} <= {path.name for path in (tmp_path / "figures").iterdir()}
    assert set(results.methods) == {"uniform", "oracle_exact", "posterior", "knapsack_rl"}

    curves = {row.method: row.curves for row in results.rows if row.seed == 0}
    assert sum(curves["posterior"]["rollouts_by_rate"]) == 40 * 4 * 8
    assert curves["posterior"]["rollouts_by_visit"] == [0, 0, 320, 320, 320, 320]
    assert curves["uniform"]["rollouts_by_rate"] == [8 * n for n in curves["posterior"]["prompts_by_rate"]]

    with open(tmp_path / "figures" / "rows.csv", newline="") as file:
        rows = list(csv.DictReader(file))
    assert len(rows) == 4 * 2
    assert [float(row["metric_value"]) for row in rows] == [-row.objective for row in results.rows]

    status, out, err = cli("compare", "figures", "--html", "page.html")
    assert status == 0
    assert err == ""
    assert "Where the rollouts went by success rate" in (tmp_path / "page.html").read_text()

    readme = (tmp_path / "figures" / "table.md").read_text()
    assert readme.startswith("| method |")


def test_the_sources_of_data_are_listed(cli):
    status, out, _ = cli("data")
    assert status == 0
    assert "a GRPO run" in out


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("--total", 10), "expected 16 to 1024 rollouts for 8 prompts with 2 to 128 each, got 10; --low 0"),
        (("--total", 2000), "got 2000"),
        (("--total", 64, "--rule", "best"), "posterior, rasch"),
        (("--total", 64, "--value", "worth"), "infogain"),
        (("--total", 64, "--low", 9, "--up", 8), "n_low <= n_up"),
        (("--total", 64, "--forget", 1.5), "0 < forget <= 1"),
        (("--total", 64, "--out", "history.csv"), "a folder"),
    ],
)
def test_invalid_options_of_plan_give_one_line(fails, history, arguments, message):
    assert message in fails("plan", "budget", "--input", history, *arguments)


def test_a_bad_history_is_named_with_its_line(fails, history, tmp_path):
    history.write_text(history.read_text().replace("set/3,", "set/3,9", 1))
    assert "history.csv: line" in fails("plan", "budget", "--input", history, "--total", 64)
    assert "nowhere.csv" in fails("plan", "budget", "--input", "nowhere.csv", "--total", 64)

    (tmp_path / "plain.csv").write_text("prompt_id,correct,rollouts\nx,1,8\n")
    assert "--costs" in fails("plan", "budget", "--input", "plain.csv", "--total", 8, "--costs")


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("--rules", "postrior"), "did you mean `posterior`?"),
        (("--rules", ","), "got none"),
        (("--part", "half"), "held-out, tuning, all"),
        (("--warm-up", 6), "V > 6"),
        (("--against", "even"), "--run: not available with --against"),
        (("--out", "run.csv"), "a folder"),
    ],
)
def test_invalid_options_of_evaluate_give_one_line(fails, run, arguments, message):
    assert message in fails("evaluate", "budget", "--run", run, *arguments)


def test_the_gain_is_absolute_if_equal_groups_have_no_value(cli, tmp_path):
    (tmp_path / "two.csv").write_text("prompt_id,correct,rollouts\na,4,8\nb,4,8\n")
    status, out, _ = cli("plan", "budget", "--input", tmp_path / "two.csv", "--total", 2, "--low", 0)

    assert status == 0
    assert "Gain over equal groups: +0.02578 value per prompt" in out

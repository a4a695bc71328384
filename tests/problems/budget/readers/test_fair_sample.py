"""A log must be a fair sample: each generation counts once, a filter is noticed, and a prompt keeps its half."""

import json

import numpy as np
import pytest

import allocenv
from allocenv.evaluation.analysis.recommendation import recommend
from allocenv.problems.budget.instances.recorded import load_log
from allocenv.problems.budget.readers.filters import FILTERED_LOG
from allocenv.problems.budget.readers.history import read_history
from allocenv.utils.display.log import warn_once
from allocenv.utils.notes import Weight, with_weight
from tests.support.notes import words
from tests.support.own_inputs import BRIEF, write


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def draw_counts(n_prompts, group_size, seed=0):
    rng = np.random.default_rng(seed)
    return rng.binomial(group_size, rng.beta(0.3, 0.4, n_prompts))


def write_counts(counts, group_size, path="log.csv"):
    lines = [f"p{prompt},{n_correct},{group_size}" for prompt, n_correct in enumerate(counts)]
    return write(path, ["prompt_id,correct,rollouts", *lines])


def write_filtered_log():
    counts = draw_counts(400, 8)
    return write_counts(counts[counts % 8 > 0], 8)


def test_a_generation_at_several_steps_counts_once():
    lines = [
        {"step": step, "prompt": f"{step // 4}.{prompt}", "completion": f"{step // 4}.{index}", "advantage": 0}
        | {"accuracy": None if index == 4 else float(index < n_correct)}
        for step in range(12)
        for prompt, n_correct in enumerate(draw_counts(2, 4, seed=step // 4))
        for index in range(5)
    ]

    history = read_history(write("log.jsonl", map(json.dumps, lines)))

    assert history.step.tolist() == [0, 0, 4, 4, 8, 8]
    assert (history.rollouts.sum(), history.n_unscored) == (24, 6)
    assert words(history.notes).startswith("9 of the log's 12 steps repeat")


@pytest.mark.parametrize("rates", [(0.5, 0.9), (0.0, 1.0)], ids=["by chance", "always wrong or right"])
def test_new_rollouts_with_the_same_outcomes_all_count(rates):
    counts = np.random.default_rng(0).binomial(2, rates, size=(300, 2))
    lines = [f"{step},p{prompt},{n_correct},2" for (step, prompt), n_correct in np.ndenumerate(counts)]

    history = read_history(write("log.csv", ["step,prompt_id,correct,rollouts", *lines]))

    assert history.rollouts.sum() == 1_200


@pytest.mark.parametrize(
    ("counts", "group_size", "seems_filtered"),
    [
        ([3] * 50, 8, True),
        ([3] * 200 + [0], 8, True),
        ([3] * 49, 8, False),  # too few to tell
        ([30] * 50, 64, False),  # large groups are seldom uniform
        ([3.5] * 50, 8, False),  # nor are those with partial credit
        (draw_counts(400, 8), 8, False),
    ],
)
def test_a_log_without_uniform_groups_seems_filtered(counts, group_size, seems_filtered):
    assert (FILTERED_LOG in read_history(write_counts(counts, group_size)).notes) == seems_filtered


@pytest.mark.slow
def test_plan_and_train_warn_of_a_filtered_log(caplog):
    log = write_filtered_log()

    assert str(FILTERED_LOG) in str(allocenv.plan("budget", log))

    warn_once.cache_clear()
    allocenv.train("budget", overrides=BRIEF | {"source": log, "passes": 0.25}, progress=False)
    assert str(FILTERED_LOG) in caplog.messages


@pytest.mark.slow
def test_a_filtered_log_gets_a_caution_and_no_advice():
    results = allocenv.evaluate(
        "budget", instances=write_filtered_log(), against="naive,heuristic", limit=2, progress=False
    )

    assert str(FILTERED_LOG) in str(results)
    assert with_weight(results.notes, Weight.OBJECTION) == [FILTERED_LOG]
    assert recommend(results).method is None


@pytest.mark.parametrize("was_named", [True, False])
def test_a_prompt_keeps_its_half_when_the_log_gains_a_data_set_with_the_same_ids(was_named):
    header = "prompt_id,correct,rollouts,data_source"
    math = [f"{prompt},{n_correct},8," for prompt, n_correct in enumerate(draw_counts(40, 8))]
    code = [f"{prompt},{n_correct},8,code" for prompt, n_correct in enumerate(draw_counts(40, 8, seed=1))]

    before = load_log(write("before.csv", [header, *(line + "math" * was_named for line in math)])).pool
    after = load_log(write("after.csv", [header, *(line + "math" for line in math), *code])).pool

    assert len(set(after.keys)) == 80
    assert np.array_equal(after.keys[:40] % 2, before.keys % 2)
    assert np.array_equal(after.rates[:40], before.rates)
    assert np.array_equal(after.keys[:40], before.keys) or not was_named


def test_questions_with_the_same_text_are_in_both_halves():
    lines = [f"Describe the picture,{prompt}.png,{prompt % 9},8" for prompt in range(40)]

    pool = load_log(write("log.csv", ["prompt,image_path,correct,rollouts", *lines])).pool

    assert set(pool.keys % 2) == {0, 1}


def test_unknown_columns_are_listed_with_a_template_that_works():
    lines = [{"task_id": "t0", "completion": f"return {index}", "passed": index > 0} for index in range(3)]
    log = write("results.jsonl", map(json.dumps, lines))

    with pytest.raises(
        allocenv.UserError, match=r"are task_id, completion, passed.*--columns prompt_id=NAME,reward=NAME"
    ):
        read_history(log)

    assert read_history(log, "prompt_id=task_id,reward=passed").correct.tolist() == [2]


def test_every_command_refuses_a_log_of_single_rollouts():
    log = write("log.csv", ["prompt_id,reward", *(f"p{prompt},{int(prompt % 50 == 0)}" for prompt in range(200))])

    for command in (allocenv.plan, lambda problem, log: allocenv.evaluate(problem, instances=log)):
        with pytest.raises(allocenv.UserError, match="single rollout"):
            command("budget", log)


def test_the_refusal_of_several_rewards_lists_all_and_chooses_none():
    names = [f"a_rather_long_name_{index}_reward" for index in range(6)]
    line = {"step": 1, "prompt": "p", "completion": "c", **dict.fromkeys(names, 1.0), "advantage": 0.0}

    with pytest.raises(allocenv.UserError, match="reward=NAME") as refusal:
        read_history(write("log.jsonl", [json.dumps(line)]))

    assert ", ".join(names) in str(refusal.value)

"""Pools of prompts from a trainer's log and from the published data."""

import json

import numpy as np
import pytest

from allocenv.problems.budget.instances.recorded import PUBLISHED_FILES, load_log, load_pools
from allocenv.problems.budget.problem import Budget
from allocenv.problems.budget.readers.history import read_history
from allocenv.problems.budget.readers.published import read_grpo_run, read_samples
from allocenv.utils.errors import InputError
from allocenv.utils.files.paths import data_file

N_VISITS = 20


@pytest.fixture
def log(tmp_path):
    """Prompts that are never solved, always solved, and learned halfway; and 37 others, most of them hard or easy."""
    lines = ["step,prompt_id,data_source,correct,rollouts,tokens"]
    for step in range(N_VISITS):
        lines.append(f"{step},a,hard,0,8,8000")
        lines.append(f"{step},b,easy,8,8,80")
        lines.append(f"{step},c,hard,{8 * (step >= N_VISITS // 2)},8,800")
    lines += [f"{N_VISITS},other-{index},easy,{(4, 0, 8)[index % 3]},8,160" for index in range(37)]

    path = tmp_path / "log.csv"
    path.write_text("\n".join(lines))
    return path


def test_a_log_gives_rates_lengths_and_sources(log):
    pool = load_pools(log)["log"]
    never, always, learned, seen_once = pool.rates[:4]

    assert 0 <= never.min() <= never.max() < 0.01
    assert 0.99 < always.min() <= always.max() <= 1
    assert learned == pytest.approx(np.repeat([0, 1], len(learned) // 2), abs=0.02)
    assert np.ptp(seen_once) == 0
    assert 0.1 < seen_once[0] < 0.9  # a draw, given 4 of 8
    assert pool.lengths[:4].mean(axis=(1, 2)).tolist() == [1000, 10, 100, 20]
    assert pool.source[:4].tolist() == [1, 0, 1, 0]


def share_of_mixed_groups(rates):
    return np.mean(1 - rates**8 - (1 - rates) ** 8)


@pytest.mark.parametrize("n_rollouts", [2, 4, 8, 64])
@pytest.mark.parametrize("priors", [[(0.1, 0.1)], [(3, 3)], [(0.05, 0.5), (4, 1)]])
def test_a_log_is_simulated_with_as_many_mixed_groups_as_its_prompts_have(n_rollouts, priors, tmp_path):
    rng = np.random.default_rng(0)
    rates = np.concatenate([rng.beta(*prior, 2_000) for prior in priors])
    counts = enumerate(rng.binomial(n_rollouts, rates))
    lines = [f"p{prompt},set{prompt // 2_000},{n_correct},{n_rollouts}" for prompt, n_correct in counts]
    (tmp_path / "log.csv").write_text("\n".join(["prompt_id,source,correct,rollouts", *lines]))

    pool = load_pools(tmp_path / "log.csv")["log"]

    assert share_of_mixed_groups(pool.rates) == pytest.approx(share_of_mixed_groups(rates), abs=0.04)


def write_epochs(path, correct_by_epoch, n_rollouts):
    lines = [f"{epoch},q{prompt},{k},{n_rollouts}" for (epoch, prompt), k in np.ndenumerate(correct_by_epoch)]
    path.write_text("\n".join(["step,prompt_id,correct,rollouts", *lines]))
    return str(path)


#: The success rates of each epoch, given a number from 0 to 1 for each prompt.
COURSES = {
    "becomes sure": lambda x: [x, x > 0.3],
    "jumps in one prompt of five": lambda x: [np.where(x < 0.2, end, 0.5) for end in (0, 1)],
    "learns one prompt after another": lambda x: [1 / (1 + np.exp(20 * (x - time))) for time in np.linspace(0, 1, 24)],
    "stays as it is": lambda x: 4 * [x**3],
}


@pytest.mark.slow
@pytest.mark.parametrize("n_rollouts", [3, 8])
@pytest.mark.parametrize("course", COURSES)
def test_the_log_of_a_model_that_learns_is_simulated_with_its_own_share_of_mixed_groups(course, n_rollouts, tmp_path):
    rng = np.random.default_rng(0)
    correct = rng.binomial(n_rollouts, COURSES[course](rng.random(600)))

    log = load_log(write_epochs(tmp_path / "log.csv", correct, n_rollouts))
    simulated = np.mean(1 - log.pool.rates**n_rollouts - (1 - log.pool.rates) ** n_rollouts)

    assert log.logged_mixed == pytest.approx(np.mean(correct % n_rollouts > 0))
    assert simulated == pytest.approx(log.logged_mixed, abs=0.04)
    assert simulated == pytest.approx(log.simulated_mixed, abs=0.01)


def test_the_visits_of_steady_prompts_are_averaged(tmp_path):
    rng = np.random.default_rng(0)
    rates = rng.random(200)
    pool = load_log(write_epochs(tmp_path / "log.csv", rng.binomial(4, 12 * [rates]), 4)).pool

    assert np.abs(pool.rates - rates[:, None]).mean() < 0.1  # from single visits, it would be 0.2


def test_the_budget_is_that_of_the_log_unless_it_is_given(tmp_path):
    path = write_epochs(tmp_path / "log.csv", np.random.default_rng(0).integers(5, size=(5, 40)), n_rollouts=4)

    for passes, expected in ((None, 2.5), (1.0, 1.0)):
        problem = Budget(source=path, passes=passes)
        assert {instance.passes for _, instance in problem.instance_set("test")} == {expected}
        assert problem.sample_instance(np.random.default_rng(0)).passes == expected

    assert Budget(source=tmp_path / "deleted.csv").max_steps == Budget().max_steps


@pytest.mark.data
@pytest.mark.parametrize("n_rollouts", [4, 8])
@pytest.mark.parametrize("model", ["Phi-4-reasoning", "gpt-oss-20b"])
def test_the_first_samples_of_a_real_model_give_its_counted_share_of_mixed_groups(model, n_rollouts, tmp_path):
    samples = read_samples(data_file(PUBLISHED_FILES["boinf"]))[model]
    outcomes = [samples.correct[samples.question == question] for question in range(len(samples.ids))]
    lines = [
        f"{prompt_id},{dataset},{correct[:n_rollouts].sum()},{n_rollouts}"
        for prompt_id, dataset, correct in zip(samples.ids, samples.datasets, outcomes, strict=True)
    ]
    (tmp_path / "log.csv").write_text("\n".join(["prompt_id,source,correct,rollouts", *lines]))

    counted = np.mean([0 < correct[:8].sum() < 8 for correct in outcomes])
    simulated = share_of_mixed_groups(load_pools(tmp_path / "log.csv")["log"].rates)

    assert simulated == pytest.approx(counted, abs=0.05)


@pytest.mark.parametrize("columns", [None, "prompt_id=uid"])
def test_a_rollout_of_several_turns_counts_once_with_its_last_score_and_all_its_tokens(columns, tmp_path):
    lines = [
        {
            "uid": f"{prompt:08x}-0000-4000-8000-000000000000_{rollout}_{turn}",
            "input": f"Task {prompt}." + turn * " Earlier output.",
            "score": float(turn == rollout < 2),
            "tokens": 10,
        }
        for prompt in range(5)
        for rollout in range(3)
        for turn in range(rollout + 1)
    ]
    (tmp_path / "1.jsonl").write_text("\n".join(map(json.dumps, reversed(lines))))

    history = read_history(tmp_path / "1.jsonl", columns)

    assert list(zip(history.correct, history.rollouts, history.tokens, strict=True)) == 5 * [(2, 3, 60)]


def test_without_all_lengths_a_rollout_costs_one_token(log):
    log.write_text(log.read_text().replace(",8000", ",", 1))
    assert load_pools(log)["log"].mean_length == pytest.approx(1)


def test_training_and_the_test_set_share_no_prompt(log):
    problem = Budget(source=log)
    training_instance = problem.sample_instance(np.random.default_rng(0))
    _, test_instance = next(problem.instance_set("test"))

    assert not problem.overlap(training_instance, test_instance)
    assert training_instance.pool.n_prompts + test_instance.pool.n_prompts == 40


def test_a_source_that_cannot_be_used_is_explained(tmp_path):
    with pytest.raises(InputError, match="did you mean `boinf`"):
        next(Budget(source="bonif").instance_set("test"))

    (tmp_path / "one.csv").write_text("prompt_id,correct,rollouts\na,1,8\n")
    problem = Budget(source=tmp_path / "one.csv")
    with pytest.raises(ValueError, match="Log more prompts"):
        [next(problem.instance_set(name)) for name in ("test", "validation")]


def test_the_published_formats_are_read(tmp_path):
    path = tmp_path / "data.csv"
    path.write_text("problem_id,prompt_chars,n_visits,k0,k1\n7,10,2,8,0\n9,10,1,3,\n")
    history = read_grpo_run(path)
    assert history.ids == ["7", "9"]
    assert history.prompt.tolist() == [0, 1, 0]
    assert history.correct.tolist() == [8, 3, 0]
    with pytest.raises(InputError, match="data get boinf"):
        read_samples(path)

    path.write_text("dataset,model,question,answer,correct,tokens,cut\nx,m,0,1,1,50,0\nx,m,0,1,1,99,1\ny,m,0,2,1,7,0\n")
    samples = read_samples(path)["m"]
    assert samples.ids == ["x-0", "y-0"]
    assert samples.correct.tolist() == [True, False, True]
    with pytest.raises(InputError, match="data get grpo"):
        read_grpo_run(path)


@pytest.mark.data
def test_the_published_pools_are_as_their_pages_say():
    run = load_pools("grpo")["grpo"]
    assert run.n_prompts == 806
    assert run.rates[:, [0, -1]].mean(axis=0) == pytest.approx([0.35, 0.47], abs=0.03)

    models = load_pools("boinf")
    assert len(models) == 6
    assert all(pool.n_prompts >= 530 and pool.mean_length > 1000 for pool in models.values())
